"""The lists in a queue's tabs. Each row of messages has another kind of cursor or filter."""

from tests.web.dashboard.failures import bury
from tests.web.dashboard.tables.rows import Listed, awkward_names, escape

HOUR_S = 3_600
GROUP = f"{awkward_names(1)[0]}\0\udcff"


class ReadyMessages(Listed):
    route = "/page/queues/{queue}/messages"
    items = ".rows:not([inert]) .row .body"
    choice = "ready"

    def prepare(self):
        self.test.addCleanup(self.queue.purge, leased=True)
        self.expected = awkward_names(27)
        self.add()
        return f"queues/{self.path}/{self.choice}"

    def add(self):
        self.queue.enqueue_batch(self.expected)


class ScheduledMessages(ReadyMessages):
    choice = "scheduled"

    def add(self):
        self.queue.enqueue_batch(self.expected, delay_s=HOUR_S)


class RunningMessages(ReadyMessages):
    choice = "running"

    def add(self):
        super().add()
        self.queue.lease(HOUR_S, len(self.expected))


class MessagesBehind(ReadyMessages):
    choice = "behind"

    def add(self):
        self.queue.enqueue_many(["first", *self.expected], group=GROUP)


class MessagesOfGroup(ReadyMessages):
    choice = f"groups?group={escape(GROUP.encode(errors='surrogateescape'))}"

    def add(self):
        self.queue.enqueue_many(["x"] * 30, group="other")
        self.queue.enqueue_many(self.expected, group=GROUP)


class FoundMessages(ReadyMessages):
    choice = f"ready?find={escape('a&after= ?#')}"

    def add(self):
        self.queue.enqueue_batch([body for name in self.expected for body in (name, "other")])


class DeadLettersOfReason(ReadyMessages):
    choice = f"dead?reason={escape('text:a&after=')}"

    def add(self):
        self.test.addCleanup(self.client.queue(f"{self.subject}.dead").purge)
        self.queue.enqueue_batch([body for name in self.expected for body in (name, "other")])
        leased = self.queue.lease(HOUR_S, 2 * len(self.expected))
        self.client.reject(leased[:30:2], "a&after=")
        self.client.reject(leased[1::2], "a&after=x")
        self.client.reject(leased[30::2], "a&after=")


class Reasons(Listed):
    route = "/page/queues/{queue}/reasons"
    items = ".reasons .counted span"
    next_button = "text=Next reasons"
    previous_button = "text=Previous reasons"

    def prepare(self):
        self.test.addCleanup(self.client.queue(f"{self.subject}.dead").purge)
        # Reasons that differ only in their numbers would be merged.
        letters = str.maketrans("0123456789", "abcdefghij")
        self.expected = [name[:4].translate(letters) + name[4:] for name in awkward_names(52)]
        bury(self.client, self.subject, self.expected)
        return f"queues/{self.path}/dead"


class Groups(Reasons):
    route = "/page/queues/{queue}/groups"
    next_button = "text=Next groups"
    previous_button = "text=Previous groups"

    def prepare(self):
        self.test.addCleanup(self.queue.purge)
        self.expected = awkward_names(103)
        self.client.execute(
            [{"enqueue": self.subject, "messages": ["x"], "group": name} for name in self.expected]
        )
        return f"queues/{self.path}/groups"
