"""RESTORE: messages that arrive in the state that they had elsewhere."""

from raftnet.wire import commands, listings, queuecommands
from raftnet.wire.commands import Status
from raftnet.wire.listings import Query
from raftnet.wire.queuecommands import Setting
from raftnet.wire.restores import RestoreOptions, encode_restore
from tests.machine import test_random_work
from tests.machine.jobcase import JobCase
from tests.machine.jobhistories import JobHistoryCase, JobWork
from tests.machine.snapshot.test_state import copy_of
from tests.thorough import runs


def restore(*messages, queue=b"q", **options):
    return encode_restore(RestoreOptions(queue, **options), list(messages))


class RestoreTest(JobCase):
    def listed(self, queue=b"q"):
        return listings.decode_page(self.fine(listings.encode_list_messages(Query(queue)))).messages

    def test_the_settings_and_subscribers_of_the_queue_do_not_apply(self):
        limits = {Setting.MESSAGES_MAX: 1, Setting.TTL_MS: 50}
        self.fine(queuecommands.encode_configure(b"q", limits))
        self.subscribe(b"other", topic=b"q")
        self.assertEqual(commands.decode_enqueue_result(self.fine(restore(b"a", b"b"))), 1)
        self.assertEqual((self.take(at=1_000), self.ready(b"other")), ("a b", ""))

    def test_a_dead_letter_is_redriven_to_its_origin_as_a_job(self):
        dead = {"queue": b"q.dead", "origin": b"q", "group": b"g", "keep_ms": 9}
        self.fine(restore(b"a", b"b", reason=b"why", **dead))
        self.assertEqual([each.history[0].text for each in self.listed(b"q.dead")], [b"why"] * 2)
        self.assertEqual(len(self.machine.executor.kv.by_key), 0)
        self.fine(queuecommands.encode_redrive(b"q.dead", b""))
        self.assertEqual((self.ready(), self.details().behind), ("a", 1))
        self.assertEqual(len(self.machine.executor.kv.by_key), 2)

    def test_only_a_delivered_message_holds_up_its_group_during_its_delay(self):
        self.fine(restore(b"retry", group=b"g", delay_ms=100, delivered=True))
        self.fine(restore(b"scheduled", group=b"h", delay_ms=100))
        self.fine(restore(b"g2", group=b"g"))
        self.fine(restore(b"h2", group=b"h"))
        self.assertEqual(self.take(), "h2")
        self.clock(200)
        self.assertEqual(self.take(), "retry scheduled g2")

    def test_only_a_delivered_message_becomes_a_dead_letter_when_it_expires(self):
        self.fine(restore(b"begun", ttl_ms=10, delivered=True))
        self.fine(restore(b"new", ttl_ms=10))
        self.clock(20)
        self.assertEqual((self.ready(), self.ready(b"q.dead")), ("", "begun"))

    def test_a_transaction_undoes_each_kind(self):
        self.assert_undone(
            restore(b"a", b"b"),
            restore(b"c", b"d", group=b"g", keep_ms=9, delay_ms=5, delivered=True),
            restore(b"e", queue=b"q.dead", origin=b"q", delay_ms=5),
        )

    def test_wrong_arguments(self):
        for status, command in (
            (Status.MALFORMED, restore()),
            (Status.MALFORMED, restore(b"a", reason=b"without an origin")),
            (Status.LIMIT, restore(b"a", priority=8)),
            (Status.LIMIT, restore(b"a", delay_ms=2**60)),
            (Status.LIMIT, restore(b"a", ttl_ms=2**60)),
            (Status.LIMIT, restore(bytes(2**20 + 1))),
            (Status.LIMIT, restore(b"a", queue=b"q.dead", keep_ms=9)),
        ):
            self.assertEqual(self.one(command)[0], status, command[:60])
        self.assertFalse(self.machine.executor.queues.by_name)


class RestoreWork(JobWork):
    def command(self, listed=False):
        choose = self.random.choice
        if self.random.random() < 0.75:
            return super().command(listed)
        origin = choose((b"", b"", b"", b"a", b"b"))
        return restore(
            *[self.body() for _ in range(choose((1, 1, 2, 4)))],
            queue=choose((b"a", b"a", b"b", b"a.dead", b"t")),
            origin=origin,
            reason=choose((b"", b"why")) if origin else b"",
            group=choose((b"", b"g", b"g", b"h")),
            delivered=choose((False, True)),
            priority=choose((0, 0, 0, 1)),
            delay_ms=choose((0, 0, 5, 40)),
            ttl_ms=choose((0, 0, 10, 60)),
            keep_ms=choose((0, 0, 15)),
        )


class RandomRestoresTest(JobHistoryCase, test_random_work.RandomWorkTest):
    """The machine agrees with the reference, and with a copy that was loaded from a snapshot."""

    test_every_event_has_its_place_in_the_history = test_aborted_lists_leave_no_trace = None

    def after_entry(self, entry, applied):
        if self.loaded is not None:
            self.assertEqual(self.loaded.apply(entry), applied)
        if entry.index % 10 == 0:
            self.check_invariants()
            self.loaded = copy_of(self.machine)

    def test_random_work(self):
        for seed in range(runs(1, 4, longest=40)):
            self.loaded = None
            work = RestoreWork(seed, self.begin(seed).look, self.single_messages)
            for _ in range(250):
                self.step(work)
                self.compare_listings(work)
