"""The table of queues."""

from tests.web.page.tables.rows import Listed, awkward_names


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
