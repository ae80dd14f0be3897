"""What the documents name is there: files, headings, functions; so is what the source cites."""

import ast
import os
import re
import unittest
from collections.abc import Iterator

from raftnet.manual import page_path
from tests.support import checkout
from tools.processes import ROOT

MANUAL = "raftnet/docs"
WALK = "raftnet/README.md"
# Words that readers search for, and the page that has a section about each.
TERMS = {
    "retry": "queues/retries",
    "timeout": "connecting",
    "in flight": "queues/basics",
    "at least once": "concepts",
    "idempotent": "queues/basics",
    "lock": "queues/locks",
    "transaction": "queues/transactions",
    "quorum": "operating/install",
    "tls": "operating/security",
    "backup": "operating/backup",
}
# The names in the source that are no pages of ours.
OTHER_FILES = ("README.md", "report.md", "docs/server.md")


def read(path: str, root: str = ROOT) -> str:
    with open(os.path.join(root, path), encoding="utf-8") as file:
        return file.read()


def paths(*ends: str) -> Iterator[str]:
    """All files of the project with such a name."""
    yield from (name for name in os.listdir(ROOT) if name.endswith(ends))
    for top in (".github", "raftnet", "tests", "tools"):
        for folder, _, names in os.walk(os.path.join(ROOT, top)):
            yield from (
                os.path.relpath(os.path.join(folder, name), ROOT)
                for name in names
                if name.endswith(ends)
            )


def headings(text: str) -> list[str]:
    """Those of a document; none of them is in a block of code."""
    prose = re.sub(r"(?ms)^```.*?^```$", "", text)
    return re.findall(r"(?m)^#+ (.+)$", prose)


def anchor(heading: str) -> str:
    """What a link says to lead there."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def faults(path: str, text: str, root: str = ROOT) -> list[str]:
    """The links of a document that lead nowhere."""
    found = []
    for link in re.findall(r"\]\(([^)\s]+)\)", text):
        place, _, part = link.partition("#")
        target = os.path.normpath(os.path.join(os.path.dirname(path), place))
        if "://" in link:
            continue
        if place and not os.path.exists(os.path.join(root, target)):
            found.append(f"{path}: {link}: no such file")
        elif part and part not in map(anchor, headings(read(target, root) if place else text)):
            found.append(f"{path}: {link}: no such heading")
    return found


def cited(text: str) -> list[tuple[str, str]]:
    """Return the pages that a source file or scenario cites, each with its heading or with "".
    A citation is `tasks/basics.md` or `design.md, HEADING`."""
    one_line = re.sub(r"\s*\n[# ]*", " ", text)
    return re.findall(r"(?<![\w/{}*])(\w[\w/-]*\.md)\b(?:, ([A-Z][\w ,]*\w))?", one_line)


class DocumentsTest(unittest.TestCase):
    """Links, citations, and the names in the walk through the source."""

    def test_links_lead_somewhere(self):
        pages = list(paths(".md"))
        self.assertIn(WALK, pages)
        found = [fault for path in pages for fault in faults(path, read(path))]
        self.assertEqual(found, [])

    def test_cited_pages_and_headings_are_there(self):
        pages = {f"/{path}": headings(read(path)) for path in paths(".md")}
        citations = {
            (path, name, heading)
            for path in paths(".py", ".txt", ".js", ".yaml")
            if "architecture" not in path
            for name, heading in cited(read(path))
            if not name.endswith(OTHER_FILES)
        }
        self.assertGreater(len(citations), 100)
        wrong = []
        for path, name, heading in sorted(citations):
            meant = [page for page in pages if page.endswith(f"/{name}")]
            if len(meant) != 1:
                wrong.append(f"{path}: {name} names {len(meant)} pages")
            elif heading and heading not in pages[meant[0]]:
                wrong.append(f"{path}: {name} has no heading {heading}")
        self.assertEqual(wrong, [], "\n" + "\n".join(wrong))

    def test_messages_name_pages_and_headings_that_are_there(self):
        source = "".join(read(path) for path in paths(".py") if path.startswith("raftnet"))
        named = re.findall(r"""(?:See "([^"]+)"[^{]*{)?page_path\(["'](.+?)["']\)""", source)
        self.assertGreater(len([heading for heading, _ in named if heading]), 2)
        for heading, page in named:
            with self.subTest(page):
                self.assertIn(heading, ["", *headings(read(page_path(page)))])

    def test_usual_terms_lead_to_a_section(self):
        for term, page in TERMS.items():
            with self.subTest(term):
                titles = " | ".join(headings(read(f"{MANUAL}/{page}.md")))
                self.assertRegex(titles.lower(), rf"\b{term}")

    def test_troubleshooting_quotes_real_messages(self):
        literals = "\n".join(
            node.value
            for path in paths(".py")
            if path.startswith("raftnet")
            for node in ast.walk(ast.parse(read(path)))
            if isinstance(node, ast.Constant) and isinstance(node.value, str)
        )
        table = read(f"{MANUAL}/troubleshooting/messages.md")
        quoted = {
            part.strip()
            for cell in re.findall(r"(?m)^\| (`[^|]+)\|", table)
            for text in re.findall("`([^`]+)`", cell)
            for part in text.split("...")
        }
        self.assertGreater(len(quoted), 30)
        self.assertEqual({part for part in quoted if part not in literals}, set())

    def test_readme_is_short(self):
        self.assertLessEqual(len(read("README.md").splitlines()), 160)

    def test_functions_on_the_walk_are_there(self):
        known = set()  # (class or module, function)
        for path in paths(".py"):
            if path.startswith("raftnet"):
                module = os.path.basename(path).removesuffix(".py")
                for part in re.split(r"^(?=class |def )", read(path), flags=re.MULTILINE):
                    owner = re.match(r"class (\w+)", part)
                    known |= {
                        (owner[1] if owner else module, name)
                        for name in re.findall(r"(?m)^ *(?:async )?def (\w+)\(", part)
                    }
        named = {
            each
            for each in re.findall(r"`(\w+)\.(\w+)`", read(WALK))
            if each[1] not in ("py", "md")
        }
        self.assertGreater(len(named), 20)
        self.assertEqual(named - known, set())

    def test_the_map_has_each_folder_and_no_other(self):
        tables = re.findall(r"(?m)^\| (`[^|]+)\|", read(WALK))
        named = set(re.findall(r"`([\w/]+)/`", "".join(tables)))
        packages = {
            os.path.dirname(path).removeprefix("raftnet/")
            for path in checkout.paths("raftnet/*/__init__.py", "raftnet/*/*/__init__.py")
        }
        self.assertEqual(named, packages - {"zatt/client"})

    def test_the_rules_find_what_they_are_for(self):
        self.assertEqual(len(faults("a.md", "# A b\n[x](nothing.md) [y](#a-c) [z](#a-b)")), 2)
        self.assertEqual(
            cited("(Raft 7; design.md, One turn\n# of the loop) and tasks/basics.md."),
            [("design.md", "One turn of the loop"), ("tasks/basics.md", "")],
        )


if __name__ == "__main__":
    unittest.main()
