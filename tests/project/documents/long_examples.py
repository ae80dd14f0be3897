"""The examples of the documents that the suite has no time for; `.ci/run` calls it.

python3 -m unittest tests.project.documents.long_examples
"""

import unittest
from unittest import mock

from tests.project.documents import terminal
from tests.project.documents.left_out import LONGER, is_among
from tests.project.documents.test_pages import PAGES
from tests.support import blocks

LIMIT_S = 300.0


class Longer(unittest.TestCase):
    """All of them, one after the other."""

    def test_they_give_what_is_shown(self):
        found = [block for page in PAGES for block in blocks.read(page)]
        with mock.patch.object(terminal, "LIMIT_S", LIMIT_S):
            for block in found:
                if is_among(block, LONGER):
                    with self.subTest(str(block)), terminal.Terminal() as typed:
                        typed.read(block)


if __name__ == "__main__":
    unittest.main()
