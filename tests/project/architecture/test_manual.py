"""README's table leads to the pages for users, and they keep the manual's conventions."""

import os
import re
import tomllib
import unittest

from tests.project.architecture.test_documents import MANUAL, ROOT, anchor, paths, read
from tests.support import blocks, checkout

ALL_PAGES = checkout.paths(f"{MANUAL}/**/*.md")
PAGES = [page for page in ALL_PAGES if "/internals/" not in page]
DEMONSTRATION, SPEED = f"{MANUAL}/exploring/demonstration.md", f"{MANUAL}/operating/speed.md"
GUIDES = [page for page in PAGES if page not in (DEMONSTRATION, SPEED)]
# The text of a link in README's table, and words of an answer that readers expect on that page.
QUESTIONS = {
    "testing": "app.testing()",
    "**Tasks and retries**": "current().attempt",
    "**Send and receive**": "consume(",
    "connecting and timeouts": "RAFTNET_URL",
    "deploying": "--grace",
    "A job fails or does not run": "no worker serves this queue",
    "memory and disk": "FULL",
    "**Install**": "systemctl enable",
    "upgrade": "raftnet ready",
    "back up": "raftnet backup",
    "lost nodes or disks": "--accept-loss",
}


def sections(page):
    """Return the text below each heading of the first two levels, by the heading's anchor."""
    parts = re.split(r"(?m)^## (.+)$", read(page))
    return {anchor(heading): text for heading, text in zip(["", *parts[1::2]], parts[::2])}


def places(pattern, pages):
    """Return the sections of these pages that match."""
    return {
        (page.removeprefix(f"{MANUAL}/"), heading)
        for page in pages
        for heading, text in sections(page).items()
        if re.search(pattern, text)
    }


class ManualTest(unittest.TestCase):
    def test_each_page_is_in_its_table(self):
        table, index = sections("README.md")["manual"], read(f"{MANUAL}/internals/README.md")
        self.assertEqual([page for page in PAGES if f"]({page})" not in table], [])
        internals = set(os.listdir(os.path.join(ROOT, MANUAL, "internals"))) - {"README.md"}
        self.assertEqual([name for name in internals if f"]({name})" not in index], [])

    def test_the_table_leads_to_each_answer_in_one_step(self):
        links = dict(re.findall(r"\[([^]]+)\]\(([^)]+)\)", sections("README.md")["manual"]))
        for question, answer in QUESTIONS.items():
            with self.subTest(question):
                self.assertIn(answer, read(links[question]))

    def test_commands_work_in_an_installation(self):
        pages = [
            "README.md",
            "protocol.md",
            *ALL_PAGES,
        ]
        pages.remove(DEMONSTRATION)
        self.assertEqual(
            places(r"python3\s+\S*mqclient\.py", pages),
            {("README.md", "quick-start"), ("README.md", "nodes-crashes-and-the-protocol")},
        )

    def test_no_shell_command_has_a_comment(self):
        """An interactive zsh would pass its words on as arguments."""
        commands = []
        for page in paths(".md"):
            for block in blocks.read(page):
                if block.language == blocks.SHELL:
                    commands += block.text.splitlines()
                elif block.language == blocks.CONSOLE:
                    commands += [step.command for step in blocks.steps(block)]
        self.assertGreater(len(commands), 200)
        self.assertEqual([command for command in commands if re.search(r"(^|\s)#", command)], [])

    def test_the_product_has_one_description(self):
        description = tomllib.loads(read("pyproject.toml"))["project"]["description"]
        for path in ("README.md", "raftnet/__init__.py", "raftnet/cli/parsers.py"):
            self.assertTrue(description.lower() in read(path), path)

    def test_state_versions_are_only_under_upgrade(self):
        self.assertEqual(
            places(r"(?i)state[\s_]version|of\sthe\sreplicated\sstate", ["README.md", *PAGES]),
            {("operating/upgrade.md", "state-versions")},
        )

    def test_only_the_changelog_names_a_release_before_the_last(self):
        pages = ["README.md", "protocol.md", *ALL_PAGES]
        found = {page for page, _ in places(r"(?<![.\d])0\.[123]\.0\b", pages)}
        self.assertEqual(found, {"changelog.md"})

    def test_no_table_cell_holds_a_paragraph(self):
        cells = [
            cell
            for page in ("README.md", *GUIDES)
            for line in read(page).splitlines()
            if line.startswith("|")
            for cell in line.split(" | ")
        ]
        self.assertEqual([cell for cell in cells if len(cell.split()) > 30], [])


if __name__ == "__main__":
    unittest.main()
