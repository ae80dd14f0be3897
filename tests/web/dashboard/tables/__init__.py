"""The dashboard's actions and lists as tables, which a real browser works through.

A module `*_actions.py` has rows of `Action`, and a module `*_lists.py` has rows of `Listed`.
test_complete.py fails if the dashboard has an action or a list without a row.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
