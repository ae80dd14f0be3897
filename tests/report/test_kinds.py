"""The table of kinds has a row for every finding that the source can make, and no other."""

import ast
import unittest
from pathlib import Path

from raftnet.report.findings import secrets
from raftnet.report.findings.kinds import KINDS
from raftnet.report.findings.largest import KEY_ADVICE
from raftnet.report.findings.queues import NOTE_KINDS
from raftnet.wire.stuckschedules import DELAYS, Problem
from tools.processes import ROOT

# The expressions that compute a kind, with all of their values.
COMPUTED = {
    "NoteKind(note.kind).name.lower()": set(NOTE_KINDS),
    "FAILING": {"jobs_failing"},
    "key_kind": set(KEY_ADVICE),
    "change.kind": {
        each.kind for each in vars(secrets).values() if isinstance(each, secrets._Change)
    },
    "f'schedule_{kind}'": {
        "schedule_late",
        *(f"schedule_{each.name.lower()}" for each in set(Problem) - DELAYS),
    },
}


def values_of(expression):
    if isinstance(expression, ast.IfExp):
        return values_of(expression.body) | values_of(expression.orelse)
    if isinstance(expression, ast.Constant):
        return {expression.value}
    return COMPUTED[ast.unparse(expression)]


class KindsTest(unittest.TestCase):
    def test_no_kind_is_missing(self):
        texts = [path.read_text("utf-8") for path in Path(ROOT, "raftnet").rglob("*.py")]
        made = [
            node
            for text in texts
            if "Finding(" in text
            for node in ast.walk(ast.parse(text))
            if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("Finding")
        ]
        self.assertEqual(set().union(*(values_of(node.args[0]) for node in made)), set(KINDS))

    def test_each_headline_is_a_sentence(self):
        for kind in KINDS.values():
            self.assertRegex(kind.headline, r"^[A-Z{].*\.$")


if __name__ == "__main__":
    unittest.main()
