"""The rules of state version 7: what becomes of an expired message, and the digest of a session."""

from raftnet.errors import ErrorCode
from raftnet.wire import commands, digests, queuecommands, queueresults
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import Expired, Setting
from raftnet.wire.queueresults import Reason
from tests.machine.driver import A
from tests.machine.operations.test_leases import QueueCase
from tests.machine.sharding.shardcase import move, new_shard
from tests.machine.snapshot.test_state import copy_of
from tests.machine.test_version_3 import begin_version

TTL_MS = 1_000
BEGUN = ("nacked", "lease_expired", "waiting", "woken", "woken_and_prefetched", "waits_too_late")
NOT_BEGUN = ("untouched", "scheduled", "prefetched", "refunded", "prefetched_too_long")


class ExpiryTest(QueueCase):
    def release(self, delay_ms, lease_ms=100, at=None):
        (leased,) = self.lease(lease_ms=lease_ms)
        self.fine(queuecommands.encode_release([leased[:2]], delay_ms), at)

    def live(self, life):
        """Enqueue a message with a TTL, and treat it as the name of its life says."""
        self.put(b"m", ttl_ms=TTL_MS, delay_ms=10 if life == "scheduled" else 0)
        if life == "nacked":
            self.nack(self.lease()[0])
        elif life == "lease_expired":
            self.lease()
        elif life == "waiting":
            self.release(5 * TTL_MS)
        elif life.startswith("woken"):
            self.release(10)
            self.clock(10)
        elif life == "refunded":
            self.release(queuecommands.REFUND)
        elif life in ("waits_too_late", "prefetched_too_long"):
            self.release(10 if life == "waits_too_late" else 0, 5 * TTL_MS, at=TTL_MS + 1)
        if life.endswith("prefetched"):
            self.release(0)

    def is_kept(self, dead=b"q.dead"):
        """Let the TTL end, and return whether the message is a dead letter."""
        self.clock(3 * TTL_MS)
        self.check_invariants()
        self.assertEqual(self.described().held_bytes, 0)
        dead_letters = self.inspected(dead)
        for each in dead_letters:
            self.assertEqual((each.origin, each.history[-1].reason), (b"q", Reason.TTL_EXPIRED))
        return bool(dead_letters)

    def kept_lives(self, version=7, restarts=False, **settings):
        kept = []
        for life in BEGUN + NOT_BEGUN:
            self.start()
            self.machine.state_version = version
            if settings:
                self.configure(**settings)
            self.live(life)
            if restarts:
                self.machine = copy_of(self.machine)
            if self.is_kept(settings.get("dead_letter", b"q.dead")):
                kept.append(life)
        return tuple(kept)

    def test_by_default_only_begun_work_is_kept(self):
        self.assertEqual(self.kept_lives(), BEGUN)

    def test_a_snapshot_knows_that_work_has_begun(self):
        self.assertEqual(self.kept_lives(restarts=True), BEGUN)

    def test_another_shard_knows_that_work_has_begun(self):
        self.machine, target = new_shard(1), new_shard(2)
        self.live("woken")
        move(self.machine, target, b"q")
        self.machine = target
        self.assertTrue(self.is_kept())

    def test_explicit_settings_are_obeyed(self):
        everything = BEGUN + NOT_BEGUN
        self.assertEqual(self.kept_lives(restarts=True, expired=Expired.DEAD_LETTER), everything)
        self.assertEqual(self.kept_lives(dead_letter=b"named"), everything)
        self.assertEqual(self.kept_lives(expired=Expired.DROP), ())
        self.assertEqual(self.kept_lives(expired=Expired.DROP, dead_letter=b"named"), ())

    def test_version_6_keeps_its_meaning(self):
        self.assertEqual(self.kept_lives(version=6), ())
        self.assertEqual(self.kept_lives(version=6, dead_letter=b"named"), BEGUN + NOT_BEGUN)

    def test_work_that_began_before_the_upgrade_is_kept(self):
        for life in ("nacked", "lease_expired", "waiting"):
            self.start()
            self.machine.state_version = 6
            self.live(life)
            begin_version(self.machine, 7)
            self.assertTrue(self.is_kept(), life)

    def test_a_dead_letter_is_dropped_at_the_end_of_its_retention(self):
        self.configure(dead_letter=b"graves")
        self.configure(b"graves", ttl_ms=TTL_MS)
        self.enqueue(b"q", b"m")
        self.fine(queuecommands.encode_reject([self.lease()[0][:2]], b"bad"))
        self.clock(TTL_MS)
        self.assertEqual((self.bodies(b"graves"), self.bodies(b"graves.dead")), ([], []))

    def test_the_command_queue_of_a_killed_celery_worker_vanishes(self):
        name = b"celery@host.celery.pidbox.5f0c9a1e"
        self.put(b"ping", queue=name, ttl_ms=TTL_MS)
        self.lease(queue=name)
        self.clock(TTL_MS)
        self.assertEqual(self.machine.executor.queues.by_name, {})

    def test_the_explicit_setting_needs_version_7(self):
        command = queuecommands.encode_configure(b"q", {Setting.EXPIRED: Expired.DEAD_LETTER})
        listed = commands.encode_execute([command])
        for version, status in ((6, Status.MALFORMED), (7, Status.OK)):
            self.machine.state_version = version
            self.assertEqual([self.one(each)[0] for each in (command, listed)], [status] * 2)

    def test_the_explicit_setting_needs_a_dead_letter_queue(self):
        def status_of(settings):
            return self.one(queuecommands.encode_configure(b"q.dead", settings))[0]

        explicit = {Setting.EXPIRED: Expired.DEAD_LETTER}
        self.assertEqual(status_of(explicit), Status.LIMIT)
        self.assertEqual(status_of(explicit | {Setting.DEAD_LETTER: b"last"}), Status.OK)
        self.assertEqual(status_of({Setting.DEAD_LETTER: b""}), Status.LIMIT)

    def test_a_description_shows_each_value(self):
        describe = queuecommands.newest_form(queuecommands.encode_describe(b"q"))
        for expired in Expired:
            self.configure(expired=expired)
            description = queueresults.decode_describe_with_result(self.fine(describe))
            self.assertEqual(description.settings[Setting.EXPIRED], expired)


FIRST, OTHER = digests.digest_from(b"the first"), digests.digest_from(b"another one")


class DigestTest(QueueCase):
    def send(self, digest):
        return self.ask(A, 1, commands.encode_enqueue(b"q", [b"m"]), acknowledged=digest)

    def test_only_another_digest_is_refused(self):
        reply = self.send(FIRST)
        for _ in range(2):
            for digest in (OTHER, OTHER | digests.LATE):
                self.assert_refused(self.send(digest), ErrorCode.DIFFERENT_REQUEST)
            for digest in (FIRST, FIRST | digests.LATE, 0, 1):
                self.assertEqual(self.send(digest), reply)
            self.machine = copy_of(self.machine)
        self.assertEqual(self.bodies(), [b"m"])

    def test_a_session_without_a_digest_answers_every_retry(self):
        self.assertEqual(self.send(0), self.send(FIRST))

    def test_version_6_stores_none(self):
        self.machine.state_version = 6
        self.assertEqual(self.send(FIRST), self.send(OTHER))
