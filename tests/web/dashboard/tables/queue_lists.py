"""The table of queues, and the lists of a queue's subscriptions and schedules."""

from tests.web.dashboard.tables.rows import Listed, awkward_names


def _wait_for_search(row, prefix):
    """Wait until the table no longer has the rows from before the search."""
    names = f"[...document.querySelectorAll('{row.items}')].map(each => each.textContent)"
    total = "document.querySelector('[aria-label=Queues] .total')?.innerText"
    row.page.wait(
        f"{total} === '{len(row.expected)} queues' && {names}.every(n => n.startsWith('{prefix}'))"
    )


class QueuesByName(Listed):
    route = "/page/queues"
    items = "table.queues tbody th .name"

    def prepare(self):
        self.expected = [f"listed {name}" for name in awkward_names(205)]
        for name in self.expected:
            self.client.queue(name).enqueue("x")
        return "queues"

    def reveal(self):
        self.page.click("text=Queue")
        self.page.type("#search", "listed ")
        _wait_for_search(self, "listed ")


class OverviewByReady(Listed):
    """A page ends among queues that have equally many messages. test_queuelist.py has the other
    orders."""

    route = "/page/queues"
    items = "table.queues tbody th .name"

    def prepare(self):
        names = [f"sorted {name}" for name in awkward_names(30)]
        for number, name in enumerate(names):
            self.client.queue(name).enqueue_batch(["x"] * (1 + number % 2))
        self.expected = names[1::2] + names[::2]
        return ""

    def reveal(self):
        self.page.type("#search", "sorted ")
        _wait_for_search(self, "sorted ")


class _OfQueue(Listed):
    route = "/page/queues/{queue}/lists"

    def prepare(self):
        self.expected = awkward_names(52)
        for name in self.expected:
            self.add(name)
        return f"queues/{self.path}"


class Subscribers(_OfQueue):
    items = "[aria-label=Subscribers] li .name"

    def add(self, name):
        queue = self.client.queue(name)
        queue.subscribe(self.subject)
        self.test.addCleanup(queue.unsubscribe, self.subject)


class Topics(_OfQueue):
    items = "[aria-label=Topics] li .name"

    def add(self, name):
        self.queue.subscribe(name)
        self.test.addCleanup(self.queue.unsubscribe, name)


class SchedulesOfQueue(_OfQueue):
    items = "section[aria-label=Schedules] li .name:first-child"

    def add(self, name):
        self.queue.schedule(name, "x", cron="0 0 29 2 *")
        self.test.addCleanup(self.queue.unschedule, name)
