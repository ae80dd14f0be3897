"""Each page is typed in, from top to bottom, and gives what it shows."""

import re
import shutil
import unittest

from tests.project.documents.left_out import BLOCKS, DOCUMENTS, LONGER, is_among
from tests.project.documents.terminal import Terminal
from tests.support import blocks, checkout, forks

setUpModule = forks.instead_of_starts

MANUAL = "raftnet/docs"
PAGES = [
    "README.md",
    *(
        page
        for page in checkout.paths(f"{MANUAL}/**/*.md")
        if page.removeprefix(f"{MANUAL}/") not in DOCUMENTS
    ),
]


class PageCase(unittest.TestCase):
    """The subclasses have a test for each page, made below."""

    def see(self, page: str) -> None:
        """Read it with a terminal at hand."""
        missing = set()
        with Terminal() as terminal:
            for block in blocks.read(page):
                if is_among(block, BLOCKS) or is_among(block, LONGER):
                    continue
                program = blocks.program(block)
                if program and shutil.which(program) is None:
                    missing.add(program)
                    if program == "openssl":
                        break  # the rest of the page needs the secret
                else:
                    terminal.read(block)
        if missing:
            self.skipTest(
                f"all but the examples with {', '.join(sorted(missing))}, which this machine lacks"
            )


class Pages(PageCase):
    """The gate types these again without forks, to start each program by its command line."""


class TaskPages(PageCase):
    """These mostly start worker pools, which is slow, so the gate types them only once."""


for _page in PAGES:
    _case = TaskPages if _page.startswith(f"{MANUAL}/tasks/") else Pages
    _name = re.sub(r"\W", "_", _page.removeprefix(f"{MANUAL}/").removesuffix(".md").lower())
    setattr(_case, f"test_{_name}", lambda self, page=_page: self.see(page))


class LeftOut(unittest.TestCase):
    """Nothing is left out that is not there, and no command hides among the pictures."""

    def test_lists(self):
        found = [block for page in PAGES for block in blocks.read(page)]
        for beginning in (*BLOCKS, *LONGER):
            self.assertTrue(any(is_among(block, [beginning]) for block in found), beginning)
        for block in found:
            if block.language in blocks.PICTURES:
                self.assertNotRegex(block.text, r"(?m)^([$#] |python3 |raftnet )", str(block))


if __name__ == "__main__":
    unittest.main()
