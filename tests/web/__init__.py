"""Tests of the web process.

They cover HTTP, SQS and the dashboard, also in a real browser (chromium). Long tests:
`python3 -m tests.cluster.endurance web webwaits`.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
