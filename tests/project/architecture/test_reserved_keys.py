"""wire/reservedkeys.py is the only source file that spells a reserved key, and the examples in
reference/reserved-keys.md match its patterns."""

import ast
import re
import unittest
from pathlib import Path

from raftnet.wire.reservedkeys import FAMILIES, ZATT_PREFIX, Protection
from tools.processes import ROOT

PACKAGE = Path(ROOT, "raftnet")
WORDS = {
    Protection.NEVER: "no",
    Protection.ALWAYS: "always",
    Protection.WHILE_NEEDED: "while needed",
}
EXAMPLES = {
    "QUEUE": "q",
    "APP": "q",
    "celery/": "q/",
    "ID": "1",
    "held/RANDOM": "held/" + "f" * 20,
    "RANDOM": "f" * 8,
    "HASH": "f" * 8,
    "DIGEST": "d" * 18,
    "NAME": "colour",
    "OFFSET": "f" * 12,
}
ANY_FOLDER = "|".join(re.escape(family.folder) for family in FAMILIES)
# A literal starts with a folder if it is joined to the name of a queue.
SPELLING = re.compile(rf"(?:%[bs])?(?:{ANY_FOLDER})(?:%\w+)?")


def examples_of_manual():
    """Return an example for each row of the manual's table, with the row's last column."""
    manual = (PACKAGE / "docs/reference/reserved-keys.md").read_text("utf-8")
    examples = {}
    for key, word in re.findall(r"(?m)^\| `(.+?)` \| .+ \| (.+) \|$", manual):
        for placeholder, example in EXAMPLES.items():
            key = key.replace(placeholder, example)
        examples[key] = word
    return examples


def spellings_in(source):
    """Return the literals of a source file that spell the folder of a reserved key."""
    if not re.search(ANY_FOLDER, source):  # parsing every file is slow
        return []
    literals = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Constant) and isinstance(node.value, bytes):
            literals.append(node.value.decode("latin-1"))
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            literals.append(node.value)
    return [literal for literal in literals if SPELLING.fullmatch(literal)]


class ReservedKeysTest(unittest.TestCase):
    def test_the_manual_has_each_family_with_its_protection(self):
        examples = examples_of_manual()
        self.assertEqual(examples.pop(ZATT_PREFIX.decode() + "colour"), "no")
        self.assertEqual(len(examples), len(FAMILIES))
        for family in FAMILIES:
            words = [word for key, word in examples.items() if re.fullmatch(family.pattern, key)]
            self.assertEqual(words, [WORDS[family.protection]], family)

    def test_no_other_file_spells_a_folder(self):
        spelled = {}
        for path in PACKAGE.rglob("*.py"):
            if literals := spellings_in(path.read_text("utf-8")):
                spelled[path.relative_to(PACKAGE).as_posix()] = literals
        self.assertCountEqual(
            spelled.pop("wire/reservedkeys.py"), [family.folder for family in FAMILIES]
        )
        self.assertEqual(spelled, {"web/api/schedules.py": ["/schedules"]})  # an HTTP route

    def test_the_usual_spellings_are_noticed(self):
        for source in ('f"{queue}/held/{name}"', 'b"%b/jobs/%d" % (queue, id)', 'name + b"/stop/"'):
            self.assertEqual(len(spellings_in(source)), 1, source)


if __name__ == "__main__":
    unittest.main()
