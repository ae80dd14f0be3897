"""Tests of raftnet.tasks.

They cover tasks and workflows, in `app.testing()` and on real nodes, and also Django, Sentry and
the manual's shop. foreign/ has task messages from Go, Node.js and Java, with the programs that
wrote them. Long tests: `python3 -m tests.tasks.long_crash` and
`python3 -m tests.tasks.long_events`.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
