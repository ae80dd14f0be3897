"""Each action and each list of the dashboard has a row in the tables."""

import re
import unittest
from pathlib import Path

from raftnet.web.dashboard import files
from raftnet.web.dashboard.routes import ROUTES
from tests.web.dashboard.tables.rows import Action, Listed, rows_of

MODULES = {path.name: path.read_text("utf-8") for path in Path(files.FOLDER).glob("*.js")}
# The routes that serve no list with pages.
WITHOUT_PAGES = {
    "/",
    "/page/{file}",
    "/page/stream",
    "/page/events",  # the web process keeps only a few, and all are shown
    "/page/plot",
    "/page/key",
    "/page/queues/{queue}",
    "/page/queues/{queue}/ids",  # for bulk actions
    "/page/queues/{queue}/messages/{id}",
    "/page/queues/{queue}/plot",
    "/page/queues/{queue}/task",
    "/page/schedules/{queue}/{name}",
}


def modules_with(pattern):
    return {name for name, text in MODULES.items() if re.search(pattern, text)}


class CompleteTest(unittest.TestCase):
    def test_each_action_has_a_row(self):
        names = set(re.findall(r'label: "(.+?)"', MODULES["actions.js"]))
        for text in MODULES.values():
            for first_argument in re.findall(r"(?<!function )(?<![#\w])act\(\s*([^,]+),", text):
                self.assertRegex(first_argument, r'^"[\w ]+"$')
                names.add(first_argument.strip('"'))
        self.assertEqual({row.name for row in rows_of(Action)}, names)

    def test_no_action_bypasses_the_shared_module(self):
        self.assertEqual(modules_with(r"\bfetch\("), {"acting.js", "ask.js", "stream.js"})
        self.assertEqual(modules_with(r"\bmethod\b"), {"acting.js"})
        self.assertEqual(modules_with(r"import \{[^}]*\bsend\b"), {"actions.js"})

    def test_each_list_has_a_row(self):
        paths = {route.path for route in ROUTES}
        self.assertLessEqual(WITHOUT_PAGES, paths)
        self.assertEqual({row.route for row in rows_of(Listed)}, paths - WITHOUT_PAGES)

    def test_only_the_shared_module_escapes_a_cursor(self):
        self.assertEqual(modules_with(r'after=|"after"'), {"pages.js"})
