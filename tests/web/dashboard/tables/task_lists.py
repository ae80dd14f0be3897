"""The lists of the Workers, Tasks and Schedules views."""

from tests.web.dashboard.pools import publish
from tests.web.dashboard.tables.rows import Listed, awkward_names

NAMES = awkward_names(105)


class Consumers(Listed):
    route = "/page/workers"
    items = ".consumers tbody th bdi"

    def hold_message(self, queue, consumer):
        queue.enqueue("x")
        (message,) = queue.lease(3_600, consumer=consumer)
        self.test.addCleanup(message.ack)

    def prepare(self):
        self.expected = NAMES
        for name in NAMES:
            self.hold_message(self.queue, name)
        return "workers"

    def reveal(self):
        self.page.type("#search", self.subject)
        self.page.sees(f"1 to 100 of {len(NAMES)}")


class QueuesOfConsumer(Consumers):
    """The consumer has more queues than one survey reads."""

    items = ".consumers tbody ul .name"

    def prepare(self):
        self.expected = [f"{self.subject} {name}" for name in NAMES]
        for name in self.expected:
            self.hold_message(self.client.queue(name), self.subject)
        return "workers"

    def reveal(self):
        self.page.type("#search", self.subject)
        self.page.click(f"text=and {len(NAMES) - 10} more")
        self.page.sees(f"1 to 100 of {len(NAMES)}")


class TasksByDone(Listed):
    """The first page ends among tasks that have the same number."""

    route = "/page/tasks"
    items = ".tasks tbody th .name"

    def prepare(self):
        done = {name: 1 + number // 10 for number, name in enumerate(NAMES)}
        self.expected = sorted(NAMES, key=lambda name: -done[name])
        publish(self.test, self.client, self.subject, "pool", done=done)
        return "tasks"

    def reveal(self):
        self.page.type("#search", self.subject)
        self.page.click("text=Done")
        self.page.wait("document.querySelector('.tasks tbody .name')?.innerText.startsWith('0100')")
        self.page.sees(f"1 to 100 of {len(NAMES)}")


class RunningJobs(Listed):
    route = "/page/running"
    items = ".running-jobs tbody th .name"
    next_button = ".running-list .pager button:last-child"
    previous_button = ".running-list .pager button:first-child"

    def prepare(self):
        self.expected = NAMES
        running = [(999 - number, name, 999 - number) for number, name in enumerate(NAMES)]
        publish(self.test, self.client, self.subject, "pool", running=running)
        return "tasks"

    def reveal(self):
        self.page.type("#search", self.subject)
        self.page.sees(f"1 to 100 of {len(NAMES)}")


class Schedules(Listed):
    route = "/page/schedules"
    items = ".schedules tbody th .name"

    def prepare(self):
        self.expected = NAMES
        for name in NAMES:
            self.queue.schedule(name, "x", cron="0 0 29 2 *")
            self.test.addCleanup(self.queue.unschedule, name)
        return "schedules"

    def reveal(self):
        self.page.type("#search", self.subject)
        self.page.sees(f"{len(NAMES)} schedules")
