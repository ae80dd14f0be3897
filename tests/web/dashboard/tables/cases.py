"""The base of the tests that work through a table in one tab."""

import json
import unittest

from tests.web.dashboard.browser import MISSING, PROGRAM

# Makes the next write wait until `window.release()` is called.
_HOLD_WRITE = """{
    const original = fetch;
    window.release = null;
    window.fetch = async (url, options) => {
        if (!options?.method) return original(url, options);
        window.fetch = original;
        await new Promise(resolve => { window.release = resolve; });
        return original(url, options);
    };
}"""
_REFUSED = "Failed to load resource"  # the console's line for a response such as 404 or 412


@unittest.skipIf(PROGRAM is None, MISSING)
class TableCase(unittest.TestCase):
    """A subclass sets `cluster`, `client` and `page` in `setUpClass`."""

    def place(self, name):
        """Choose the shard of a queue or key."""

    def setUp(self):
        self.page.errors.clear()

    def tearDown(self):
        page = self.page
        markup = page.run("document.querySelectorAll('main img, dialog img, #notices img').length")
        page.run("location.hash = '#/queues/none'")
        page.wait("document.title.includes('none')")
        page.run("document.querySelectorAll('#notices button').forEach(each => each.click())")
        self.assertEqual(markup, 0)
        self.assertEqual([error for error in page.errors if _REFUSED not in error], [])

    def show(self, row):
        self.page.run(f"location.hash = {json.dumps('#/' + row.prepare())}")
        row.reveal()

    def effect(self, row):
        self.show(row)
        row.fill()
        self.page.click(row.button)
        if row.has_dialog:
            self.page.confirm()
        row.check()

    def interference(self, row):
        page = self.page
        self.show(row)
        row.fill()
        if row.has_dialog:
            page.click(row.button)
            page.wait("document.querySelector('dialog[open] form')")
            row.interfere()
            page.confirm()
        else:
            page.run(_HOLD_WRITE)
            page.click(row.button)
            page.wait("Boolean(window.release)")
            row.interfere()
            page.run("window.release()")
        row.check_interfered()

    def disabled(self, row):
        self.show(row)
        self.page.wait_disabled(row.button)
