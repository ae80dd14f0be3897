"""The actions in a queue's tabs, on one message and on all. Each row starts with three messages."""

from tests.web.dashboard.failures import bury, ids_in
from tests.web.dashboard.pools import publish
from tests.web.dashboard.tables.rows import Action

HOUR_S = 3_600
POOL = "pool-host:1"
STATES = ("ready", "scheduled", "retrying", "waiting", "leased", "behind")


class _InTab(Action):
    """A subclass for a tab has `add`, and `disturb`, which changes the first message."""

    tab = ""
    is_bulk = False
    verb = ""  # of the button for all messages
    done = ""  # the start of the notice
    noun = ""  # in the notice of a bulk action
    change = ""  # how the notice of a single action describes the result of `disturb`
    becomes = None  # the state of a message after the action; None if it is removed

    def prepare(self):
        self.dead = self.client.queue(f"{self.subject}.dead")
        for queue in self.queue, self.dead:
            self.test.addCleanup(queue.purge, leased=True)
        self.ids = list(self.add(3))
        self.before = self.states()
        return f"queues/{self.path}/{self.tab}"

    def states(self):
        """Return the state of each message, by id."""
        states = {id: "dead" for id in ids_in(self.client, self.dead.name)}
        for state in STATES:
            states |= dict.fromkeys(ids_in(self.client, self.subject, state), state)
        return states

    def lease(self, count=1, **options):
        return self.queue.lease(HOUR_S, count, **options)

    def check_changed(self, ids):
        """Check that the action has changed exactly these messages."""
        expected = self.before | dict.fromkeys(ids, self.becomes)
        self.test.assertEqual(self.states(), {id: state for id, state in expected.items() if state})


class _One(_InTab):
    @property
    def button(self):
        return f"[aria-label='{self.name}: message {self.ids[0]}']"

    def check(self):
        self.notice(f"{self.done} message {self.ids[0]}")
        self.check_changed(self.ids[:1])

    def interfere(self):
        self.disturb()
        self.before = self.states()

    def check_interfered(self):
        self.notice(f"Nothing was changed: message {self.ids[0]} {self.change}.")
        self.check_changed([])


class _All(_InTab):
    is_bulk = True
    has_dialog = True

    @property
    def button(self):
        return f"text={self.verb} all 3" + " now" * (self.done == "Ended the delay of")

    def check(self):
        self.test.assertNotIn("Skipped", self.notice(f"{self.done} 3 {self.noun}s."))
        self.check_changed(self.ids)

    def interfere(self):
        self.add(1)
        self.disturb()
        self.before = self.states()

    def check_interfered(self):
        self.test.assertIn("Skipped 1: ", self.notice(f"{self.done} 2 {self.noun}s."))
        self.check_changed(self.ids[1:])


# --- the tabs


class _Ready(_InTab):
    tab = "ready"
    noun = "ready message"
    change = "is already running"

    def add(self, count):
        return self.queue.enqueue_batch(["x"] * count)

    def disturb(self):
        self.lease()


class _Scheduled(_InTab):
    tab = "scheduled"
    noun = "scheduled message"
    change = "is now in Ready"

    def add(self, count):
        return self.queue.enqueue_batch(["x"] * count, delay_s=HOUR_S)

    def disturb(self):
        self.queue.promote(self.ids[0])


class _Retrying(_InTab):
    tab = "retrying"
    noun = "retrying message"
    change = "has failed again"

    def add(self, count):
        ids = self.queue.enqueue_batch(["x"] * count)
        self.client.nack(self.lease(count), HOUR_S)
        return ids

    def disturb(self):
        self.queue.promote(self.ids[0])
        self.client.nack(self.lease(), HOUR_S)


class _Waiting(_Scheduled):
    tab = "waiting"
    noun = "waiting message"

    def add(self, count):
        ids = self.queue.enqueue_batch(["x"] * count)
        self.client.release(self.lease(count), HOUR_S)
        return ids


class _Groups(_Ready):
    tab = "groups"
    noun = "message"

    def add(self, count):
        return self.queue.enqueue_many(["x"] * count, group="a&b \udcff")


class _Behind(_Groups):
    tab = "behind"
    noun = "held-back message"

    def prepare(self):
        (self.head,) = self.add(1)
        return super().prepare()

    def disturb(self):
        self.queue.cancel(self.head)


class _Dead(_InTab):
    tab = "dead"
    noun = "dead letter"
    change = "has failed again"

    def add(self, count):
        return bury(self.client, self.subject, ["boom"] * count)

    def disturb(self):
        self.dead.redrive(ids=self.ids[:1])
        self.client.reject(self.lease(), "boom")


class _Running(_InTab):
    """The messages are leased in the name of a pool whose figures are stored here."""

    tab = "running"
    noun = "running message"
    change = "is not running in a worker pool of raftnet"

    def prepare(self):
        publish(self.test, self.client, self.subject, POOL)
        self.leased = []
        return super().prepare()

    def add(self, count):
        ids = self.queue.enqueue_batch(["x"] * count)
        self.leased += self.lease(count, consumer=POOL)
        return ids

    def disturb(self):
        self.client.release(self.leased[0])
        self.lease(consumer="a plain consumer")


# --- the actions


class _Cancel:
    name = verb = "Cancel"
    done = "Cancelled"
    has_dialog = True


class _Delete:
    name = verb = "Delete"
    done = "Deleted"
    has_dialog = True


class _Run:
    name = "Run now"
    verb = "Run"
    done = "Ended the delay of"
    becomes = "ready"


class _Retry(_Run):
    name = "Retry now"
    verb = "Retry"


class _Stop:
    name = verb = "Stop"
    done = "Stopping"
    has_dialog = True

    def check_changed(self, ids):
        self.test.assertEqual(self.states(), self.before)
        prefix = f"{self.subject}/stop/"
        requests = [key for key in self.client.kv if key.startswith(prefix)]
        self.test.assertCountEqual(requests, [f"{prefix}{id}" for id in ids])


class CancelAllReady(_Cancel, _All, _Ready):
    pass


class CancelScheduled(_Cancel, _One, _Scheduled):
    is_for_shards = True


class CancelRetrying(_Cancel, _One, _Retrying):
    pass


class CancelAllWaiting(_Cancel, _All, _Waiting):
    pass


class CancelAllBehind(_Cancel, _All, _Behind):
    pass


class CancelInGroup(_Cancel, _One, _Groups):
    def check_changed(self, ids):
        if ids:
            self.before[self.ids[1]] = "ready"
        super().check_changed(ids)


class RunScheduled(_Run, _One, _Scheduled):
    change = "is already ready"


class RunAllWaiting(_Run, _All, _Waiting):
    pass


class RetryRetrying(_Retry, _One, _Retrying):
    change = "is no longer in the queue"

    def disturb(self):
        self.queue.cancel(self.ids[0])


class RetryAllRetrying(_Retry, _All, _Retrying):
    pass


class RetryDead(_Retry, _One, _Dead):
    done = "Moved"
    change = "is no longer waiting as a dead letter"

    def disturb(self):
        self.dead.cancel(self.ids[0])


class RetryAllDead(_Retry, _All, _Dead):
    done = "Retried"
    is_for_shards = True

    def prepare(self):
        self.test.place(f"{self.subject}.dead")
        return super().prepare()


class DeleteDead(_Delete, _One, _Dead):
    pass


class DeleteAllDead(_Delete, _All, _Dead):
    pass


class StopRunning(_Stop, _One, _Running):
    pass


class StopAllRunning(_Stop, _All, _Running):
    pass
