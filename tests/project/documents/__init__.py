"""README.md and the manual, as readers type them in: each example is run, and gives what is shown.

A page is typed in from top to bottom, on a new cluster. How a block is read: support/blocks.py;
what is changed before it is run: terminal.py; which blocks are not run, and why: left_out.py. A new
page in raftnet/docs is found by itself.

Long tests: `python3 -m tests.project.documents.long_types` (needs mypy),
`python3 -m tests.project.documents.long_tutorial` (needs pip and chromium) and
`python3 -m unittest tests.project.documents.long_other_languages` (needs Node.js 26).
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
