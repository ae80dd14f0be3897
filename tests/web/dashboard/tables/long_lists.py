"""Each list of the dashboard, from its first page to its last and back.

`python3 -m unittest tests.web.dashboard.tables.long_lists`; add `-k ROW` for one row.
"""

import json

from tests.web.dashboard.browser import Browser
from tests.web.dashboard.tables.cases import TableCase
from tests.web.dashboard.tables.rows import Listed, rows_of, with_tests
from tests.web.dashboard.whole import Whole


@with_tests(rows_of(Listed), "paging")
class ListsTest(TableCase):
    @classmethod
    def setUpClass(cls):
        whole = cls.enterClassContext(Whole(1))
        cls.cluster, cls.client = whole.cluster, whole.client
        cls.page = cls.enterClassContext(Browser()).open(whole.url)

    def wait_for_items(self, row, condition):
        """Wait until the texts of the items, as `items`, meet the condition, and return them."""
        elements = f"[...document.querySelectorAll({json.dumps(row.items)})]"
        items = f"{elements}.map(each => each.textContent)"
        if row.is_reversed:
            items += ".reverse()"
        return self.page.wait(f"(items => ({condition}) && items)({items})")

    def wait_for_page(self, row, start):
        """Wait for a whole page that has the item at `start`, and return its items."""
        has_start = f"items.includes({json.dumps(row.expected[start])})"
        has_end = f"items.includes({json.dumps(row.expected[-1])})"
        has_more = f"Boolean({self.page.find(row.next_button)})"
        return self.wait_for_items(row, f"{has_start} && ({has_end} || {has_more})")

    def paging(self, row):
        self.show(row)
        pages = [self.wait_for_page(row, 0)]
        seen = pages[0]
        while len(seen) < len(row.expected):
            self.assertEqual(seen, row.expected[: len(seen)])
            self.page.click(row.next_button)
            pages.append(self.wait_for_page(row, len(seen)))
            seen = seen + pages[-1] if row.previous_button else pages[-1]
        self.assertEqual(seen, row.expected)
        self.assertGreater(len(pages), 1)
        if row.previous_button:
            for items in reversed(pages[:-1]):
                self.page.click(row.previous_button)
                self.assertEqual(self.wait_for_page(row, row.expected.index(items[0])), items)

    def test_a_search_that_failed_shows_no_rows_of_the_previous_one(self):
        page = self.page
        self.client.queue("previous").enqueue("x")
        page.run("location.hash = '#/queues'")
        page.type("#search", "previous")
        page.wait("document.querySelector('table.queues tbody')?.innerText.startsWith('previous')")
        page.type("#search", "x" * 300)  # too long for a queue's name
        page.wait("document.querySelector('main [role=alert]')")
        self.assertFalse(page.run("Boolean(document.querySelector('table.queues'))"))
