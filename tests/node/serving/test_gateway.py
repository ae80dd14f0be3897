"""Gateway without sockets: what is admitted, what a retry finds, who is told what at the end."""

import unittest

from raftnet.config import Config
from raftnet.errors import ErrorCode
from raftnet.machine.machine import Machine
from raftnet.node.serving.gateway import ERROR_TEXT_MAX, Gateway
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.wire import commands, queuecommands, requests
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.operations import STATE_VERSION
from tests.machine.test_cost import count_bytecodes

SESSION = b"s" * 16
OTHER = b"t" * 16


class GatewayCase(unittest.TestCase):
    """A gateway at a machine; `commit` plays the log."""

    def setUp(self):
        self.config = Config()
        self.machine = Machine(self.config.machine, self.config.wire)
        self.gateway = Gateway(self.config.gateway, self.config.wire, self.machine)
        self.index = 0
        self.time_ms = 0
        for client in ("a", "b"):
            self.gateway.client_opened(client)

    def send(self, first=1, acknowledged=0, command=None, client="a", request_id=7,
             session=SESSION, count=1, confirmed=False):
        """A request with `count` equal commands; whether it was done with."""
        command = command or commands.encode_enqueue(b"q", [b"m%d" % first])
        return self.gateway.request(client, request_id, requests.encode_request(
            session, first, acknowledged, [command] * count), confirmed)

    def propose(self, term=1):
        """What waits becomes the next entry, not applied yet."""
        bodies, waiters = self.gateway.take_batch()
        self.index += 1
        self.gateway.proposed(self.index, term, waiters)
        return encode_entry(self.index, term, EntryKind.BATCH,
                            commands.encode_batch(self.time_ms, bodies))

    def apply(self, entry):
        """Apply an entry."""
        self.gateway.applied(entry.index, entry.term, self.machine.apply(entry))

    def commit(self, term=1):
        """Propose and apply."""
        self.apply(self.propose(term))

    def answers(self):
        """The answers since the last call."""
        answers, self.gateway.answers = self.gateway.answers, []
        return answers

    def assert_refused(self, code, client="a", request_id=7):
        """Exactly one answer, an ERROR; gives the leader's address in it."""
        (answer,) = self.answers()
        self.assertEqual(answer[:3], (client, request_id, Kind.ERROR))
        found, leader, _ = requests.decode_error(answer[3])
        self.assertEqual(ErrorCode(found), code)
        return leader

    def assert_replied(self, client="a", request_id=7):
        """Exactly one answer, a REPLY; gives it."""
        (answer,) = self.answers()
        self.assertEqual(answer[:3], (client, request_id, Kind.REPLY))
        return requests.decode_reply(answer[3])


class TestSessions(GatewayCase):
    """A session's requests are admitted in their order, each once."""

    def test_next_is_admitted_and_answered(self):
        self.send(1)
        self.commit()
        self.assertEqual(self.assert_replied().first_message_id, 1)
        self.send(2, 1)
        self.commit()
        self.assertEqual(self.assert_replied().first_message_id, 2)

    def test_many_in_flight(self):
        for first in (1, 3, 5):
            self.send(first, count=2, request_id=first)
        self.commit()
        self.assertEqual([answer[1] for answer in self.answers()], [1, 3, 5])

    def test_a_gap_is_out_of_order(self):
        self.send(1)
        self.send(3)
        self.assert_refused(ErrorCode.OUT_OF_ORDER)
        self.commit()
        self.answers()
        self.send(4)
        self.assert_refused(ErrorCode.OUT_OF_ORDER)

    def test_unknown_session_that_had_replies_is_expired(self):
        self.assertFalse(self.send(5, acknowledged=4))
        self.assertEqual(self.answers(), [])        # another leader may have opened it
        self.assertTrue(self.send(5, acknowledged=4, confirmed=True))
        self.assert_refused(ErrorCode.SESSION_EXPIRED)

    def test_retry_in_flight_attaches_to_its_waiter(self):
        self.send(1, request_id=1)
        entry = self.propose()
        self.send(1, client="b", request_id=2)
        self.assertEqual(self.answers(), [])
        self.assertTrue(not self.gateway.wants_batch(True))     # not proposed twice
        self.apply(entry)
        self.assert_replied("b", 2)
        self.assertEqual(self.machine.executor.next_message_id, 2)

    def test_retry_before_proposal_attaches_too(self):
        self.send(1, request_id=1)
        self.send(1, client="b", request_id=2)
        self.commit()
        self.assert_replied("b", 2)

    def test_retry_after_apply_gets_the_kept_reply(self):
        self.send(1)
        self.commit()
        first = self.answers()[0][3]
        self.send(1, client="b", request_id=9)
        self.assertEqual(self.answers(), [("b", 9, Kind.REPLY, first)])

    def test_a_retry_of_a_lease_is_answered_once_a_quorum_was_heard(self):
        """At another leader the lease may have ended."""
        self.machine.state_version = STATE_VERSION
        self.send(1, session=OTHER)
        lease = queuecommands.encode_lease(b"q", 100)
        self.send(1, command=lease)
        self.commit()
        first = self.answers()[1][3]
        self.assertFalse(self.send(1, command=lease, client="b", request_id=9))
        self.assertEqual(self.answers(), [])
        self.assertTrue(self.send(1, command=lease, client="b", request_id=9, confirmed=True))
        self.assertEqual(self.answers(), [("b", 9, Kind.REPLY, first)])

    def test_a_closed_session_is_known(self):
        self.machine.state_version = STATE_VERSION
        self.send(1)
        self.send(2, 1, commands.encode_close())
        self.commit()
        self.answers()
        self.send(1)
        self.assert_refused(ErrorCode.ALREADY_ACKNOWLEDGED)
        self.send(4)
        self.assert_refused(ErrorCode.OUT_OF_ORDER)
        self.send(3)
        self.commit()
        self.assert_replied()

    def test_acknowledged_reply_is_gone(self):
        self.send(1)
        self.commit()
        self.send(2, acknowledged=1)
        self.commit()
        self.answers()
        self.send(1)
        self.assert_refused(ErrorCode.ALREADY_ACKNOWLEDGED)

    def test_no_session_is_never_held_back(self):
        for _ in range(3):
            self.send(1, session=requests.NO_SESSION)
        self.commit()
        self.assertEqual(len(self.answers()), 3)

    def test_busy_does_not_move_next(self):
        self.gateway.waiting_bytes = self.config.gateway.waiting_bytes_max + 1
        self.send(1)
        self.assert_refused(ErrorCode.BUSY)
        self.gateway.waiting_bytes = 0
        self.send(1)
        self.commit()
        self.assert_replied()

    def test_bodies_that_cannot_be(self):
        for body in (b"", b"x" * 35, requests.encode_request(SESSION, 0, 0, [b""]),
                     requests.encode_request(SESSION, 1, 0, []),
                     requests.encode_request(requests.INTERNAL_SESSION, 1, 0, [b"x"])):
            with self.subTest(body=body):
                self.gateway.request("a", 7, body)
                self.assert_refused(ErrorCode.BAD_REQUEST)
        self.gateway.request("a", 7, bytes(self.config.wire.request_bytes_max + 1))
        self.assert_refused(ErrorCode.TOO_LARGE)
        self.assertTrue(self.gateway.is_idle)

    def test_text_of_an_error_always_fits(self):
        self.gateway.refuse("a", 7, ErrorCode.BUSY, "é" * 70_000)
        text = requests.decode_error(self.answers()[0][3])[2]
        self.assertEqual(len(text), ERROR_TEXT_MAX)


class TestBatches(GatewayCase):
    """What becomes one entry."""

    def test_frames_of_a_batch_are_bounded(self):
        self.config.gateway.batch_frames_max = 3
        for first in range(1, 8):
            self.send(first)
        sizes = []
        while self.gateway.wants_batch(True):
            sizes.append(len(self.gateway.take_batch()[0]))
        self.assertEqual(sizes, [3, 3, 1])
        self.assertEqual(self.gateway.waiting_bytes, 0)

    def test_bytes_of_a_batch_are_bounded(self):
        self.config.gateway.batch_bytes_max = 1000
        command = commands.encode_enqueue(b"q", [bytes(400)])
        for first in range(1, 6):
            self.send(first, command=command)
        sizes = []
        while self.gateway.wants_batch(True):
            sizes.append(len(self.gateway.take_batch()[0]))
        self.assertEqual(sizes, [3, 2])     # it stops growing once the bound is reached

    def test_so_is_the_work_that_a_batch_asks_for(self):
        """What leases ten thousand messages in a few bytes does not share its entry with others."""
        self.config.gateway.costly_work = 1 << 40
        self.send(1, command=commands.encode_enqueue(b"q", [b"m"] * 10_000))
        self.commit()
        for first, queue in enumerate((b"empty", b"empty", b"q", b"q", b"q"), 2):
            self.send(first, command=queuecommands.encode_lease(queue, 1000, 10_000))
        sizes = []
        while self.gateway.wants_batch(True):
            sizes.append(len(self.gateway.take_batch()[0]))
        self.assertEqual(sizes, [3, 1, 1])
        self.assertEqual((self.gateway.waiting_bytes, self.gateway._waiting_cost), (0, 0))

    def test_waits_for_a_busy_disk_unless_there_is_much(self):
        self.send(1)
        self.assertFalse(self.gateway.wants_batch(False))
        self.assertTrue(self.gateway.wants_batch(True))
        self.send(2, command=commands.encode_enqueue(
            b"q", [bytes(self.config.gateway.eager_bytes)]))
        self.assertTrue(self.gateway.wants_batch(False))

    def test_order_of_arrival(self):
        self.send(1)
        self.send(1, session=OTHER, client="b")
        self.send(2)
        bodies, _ = self.gateway.take_batch()
        heads = [requests.decode_request_head(body)[:2] for body in bodies]
        self.assertEqual(heads, [(SESSION, 1), (OTHER, 1), (SESSION, 2)])


class TestCostly(GatewayCase):
    """Requests with much work let those of others go first."""

    MUCH = queuecommands.encode_enqueue_with(b"q", [b"m"] * 4_000, 3)
    SOME = queuecommands.encode_enqueue_with(b"q", [b"m"] * 800, 3)     # two fit into a turn

    def setUp(self):
        super().setUp()
        self.config.gateway.costly_ahead_ms = 0

    def batch(self, now_ms: int = 0) -> list[tuple[bytes, int]]:
        """(session, first sequence) of the next batch; none: it is not time for one."""
        if not self.gateway.wants_batch(True) and not (
                self.gateway.costly.waiting and self.gateway.release(now_ms)):
            return []
        bodies, _ = self.gateway.take_batch()
        return [requests.decode_request_head(body)[:2] for body in bodies]

    def test_others_go_first_and_a_session_keeps_its_order(self):
        self.send(1, command=self.MUCH)
        self.send(2)
        self.send(1, session=OTHER, client="b")
        self.assertFalse(self.gateway.is_idle)
        self.assertEqual(self.batch(), [(OTHER, 1)])
        self.assertEqual(self.batch(), [(SESSION, 1)])
        self.assertEqual(self.gateway.waiting_bytes, self.gateway._costly_bytes)
        self.assertEqual(self.batch(), [])
        self.assertEqual(self.batch(1_000), [(SESSION, 2)])
        self.assertEqual((self.gateway.waiting_bytes, self.gateway._waiting_cost), (0, 0))

    def test_no_more_than_can_be_applied_meanwhile(self):
        for first in (1, 2, 3):
            self.send(first, command=self.MUCH)
        self.assertEqual(self.batch(), [(SESSION, 1)])
        due_ms = self.gateway.costly_ms(0)
        self.assertGreater(due_ms, 10)
        self.assertEqual(self.batch(due_ms - 1), [])
        self.assertEqual(self.batch(due_ms), [(SESSION, 2)])
        self.machine.is_lent = True
        self.assertEqual(self.batch(1_000), [])
        self.assertIsNone(self.gateway.costly_ms(1_000))

    def entries(self, now_ms: int) -> list[int]:
        """Propose all that may go; how many requests each entry has."""
        counts = []
        while self.gateway.wants_batch(True) or self.gateway.release(now_ms):
            _, waiters = self.gateway.take_batch()
            self.gateway.proposed(len(self.gateway._proposed) + 1, 1, waiters, now_ms)
            counts.append(len(waiters))
        return counts

    def test_alone_they_run_ahead_and_beside_others_they_go_one_by_one(self):
        self.config.gateway.costly_ahead_ms = 20
        for first in range(1, 30):
            self.send(first, command=self.SOME)
        self.assertEqual(self.entries(0), [2, 2, 2])
        self.send(1, session=OTHER, client="b")
        self.assertEqual(self.entries(10), [1])         # that of the other
        self.assertEqual(self.entries(100), [1])
        self.assertEqual(self.entries(10 + self.config.gateway.costly_shared_ms), [2, 2, 2])

    def test_who_waits_for_each_answer_waits_for_nothing_else(self):
        for first in (1, 2, 3):
            self.send(first, command=self.MUCH)
            self.assertTrue(self.gateway.release(0))
            self.commit()

    def test_one_always_goes(self):
        self.config.gateway.apply_work_max = 0
        self.send(1, command=self.MUCH)
        self.assertEqual(self.batch(), [(SESSION, 1)])
        self.assertFalse(self.gateway.release(1_000))

    def test_without_a_session_they_stay_as_they_came(self):
        free = requests.NO_SESSION
        self.send(1, command=self.MUCH, session=free)
        self.send(2, session=free)
        self.assertEqual(self.batch(), [(free, 1)])
        self.assertEqual(self.batch(1_000), [(free, 2)])
        self.send(3, session=free)
        self.assertEqual(self.batch(), [(free, 3)])

    def test_the_end_of_leadership(self):
        self.send(1, command=self.MUCH)
        self.gateway.close("")
        self.assert_refused(ErrorCode.NOT_LEADER)
        self.assertTrue(self.gateway.is_idle)
        self.assertEqual(self.gateway.waiting_bytes, 0)


class TestWaits(GatewayCase):
    """Dequeues that wait."""

    WAIT = commands.encode_dequeue(b"q", 1, 1000)

    def begin(self, client="a"):
        self.send(1, command=self.WAIT, client=client)
        self.commit()
        self.assertEqual(self.answers(), [])

    def status(self, reply):
        """The only result's status."""
        return reply.results[0][0]

    def test_a_message_ends_it(self):
        self.begin()
        self.send(1, session=OTHER, client="b", request_id=3)
        self.commit()
        answers = {answer[:2]: requests.decode_reply(answer[3]) for answer in self.answers()}
        self.assertEqual(set(answers), {("a", 7), ("b", 3)})
        self.assertEqual(self.status(answers["a", 7]), Status.OK)

    def test_its_deadline_ends_it(self):
        self.begin()
        self.gateway.time_passes()
        self.time_ms = 1000
        self.commit()
        self.assertEqual(self.status(self.assert_replied()), Status.EMPTY)

    def test_time_is_carried_by_a_batch_that_is_on_its_way(self):
        self.begin()
        self.send(1, session=OTHER)
        self.gateway.time_passes()
        self.assertEqual(len(self.gateway.take_batch()[0]), 1)

    def test_retry_takes_the_place(self):
        self.begin()
        self.send(1, command=self.WAIT, client="b", request_id=8)
        self.assertEqual(self.answers(), [])
        self.gateway.client_gone("a")       # the older connection: nothing is cancelled
        self.assertTrue(self.gateway.is_idle)
        self.send(1, session=OTHER, client="b", request_id=3)
        self.commit()
        self.assertIn(("b", 8), [answer[:2] for answer in self.answers()])

    def test_end_of_the_connection_cancels(self):
        self.begin()
        self.gateway.client_gone("a")
        self.commit()
        self.assertEqual(self.machine.waits(), [])
        self.answers()
        self.gateway.client_opened("c")     # it returns and learns that nothing was taken
        self.send(1, command=self.WAIT, client="c")
        self.assertEqual(self.status(self.assert_replied("c")), Status.CANCELLED)

    def test_end_of_the_connection_before_the_apply_cancels(self):
        self.send(1, command=self.WAIT)
        entry = self.propose()
        self.gateway.client_gone("a")
        self.apply(entry)
        self.commit()
        self.assertEqual(self.machine.waits(), [])

    def test_a_retry_after_the_end_of_the_connection_does_not_save_a_wait_under_way(self):
        self.send(1, command=self.WAIT)
        entry = self.propose()
        self.gateway.client_gone("a")
        self.send(1, command=self.WAIT, client="b")     # as the command line does after Ctrl-C
        self.apply(entry)
        self.commit()
        self.assertEqual(self.status(self.assert_replied("b")), Status.CANCELLED)

    def test_a_retry_before_the_end_of_the_connection_saves_a_wait_under_way(self):
        self.send(1, command=self.WAIT)
        entry = self.propose()
        self.send(1, command=self.WAIT, client="b")
        self.gateway.client_gone("a")
        self.apply(entry)
        self.send(1, command=commands.encode_enqueue(b"q", [b"m"]), client="b", session=OTHER)
        self.commit()
        reply = requests.decode_reply(self.machine.kept_reply(SESSION, 1))
        self.assertEqual(self.status(reply), Status.OK)

    def test_orphans_of_an_earlier_leader(self):
        self.begin()
        self.send(1, command=self.WAIT, client="b", session=OTHER)
        self.commit()
        self.gateway.close("")
        self.answers()
        self.send(1, command=self.WAIT, client="b", session=OTHER, request_id=4)  # came back
        self.assertEqual(self.gateway.cancel_orphans(), 1)
        self.commit()
        self.assertEqual([wait[0] for wait in self.machine.waits()], [OTHER])


class TestVeryManyWaits(GatewayCase):
    """What concerns many is done some steps a turn, and nobody pays for the others."""

    MANY = 500

    def setUp(self):
        super().setUp()
        self.config.gateway.steps_turn_max = 100
        self.config.gateway.costly_work = 1 << 40
        for number in range(self.MANY):
            self.send(1, command=TestWaits.WAIT, client="a", session=b"%016d" % number)
        self.commit()
        self.assertEqual(len(self.machine.waits()), self.MANY)

    def steps(self) -> list[int]:
        """How many answers or requests each turn brings, until nothing is left."""
        found = []
        while self.gateway.later:
            before = len(self.gateway.answers) + len(self.gateway.costly.waiting)
            self.gateway.go_on()
            found.append(len(self.gateway.answers) + len(self.gateway.costly.waiting) - before)
        return found

    def commit_all(self):
        """What others go before, too."""
        self.commit()
        while self.gateway.release(1 << 40):
            self.commit()

    def test_who_leaves_pays_for_its_own_waits_alone(self):
        few = count_bytecodes(lambda: self.gateway.client_gone("b"))
        self.assertLess(few, 100)

    def test_one_that_leaves_with_many(self):
        self.gateway.client_gone("a")
        self.assertEqual(len(self.gateway._bodies), 10)
        self.assertEqual(self.steps(), [100, 100, 100, 100, 90])
        self.commit_all()
        self.assertEqual(self.machine.waits(), [])

    def test_who_comes_back_in_time_is_not_cancelled(self):
        self.gateway.client_gone("a")
        last = b"%016d" % (self.MANY - 1)
        self.send(1, command=TestWaits.WAIT, client="b", session=last)
        self.steps()
        self.commit_all()
        self.assertEqual([session for session, _, _ in self.machine.waits()], [last])

    def test_all_are_answered_at_once(self):
        self.send(1, command=commands.encode_enqueue(b"q", [b"m"] * self.MANY), client="b")
        self.commit()
        self.assertEqual(len(self.answers()), 11)
        self.assertEqual(self.steps(), [100, 100, 100, 100, 90])
        self.assertFalse(self.gateway._waits or self.gateway._waits_of)

    def test_orphans(self):
        self.gateway.close("")
        self.answers()
        self.assertEqual(self.gateway.cancel_orphans(), self.MANY)
        self.assertEqual(self.steps(), [100, 100, 100, 100, 90])

    def test_many_that_leave_with_some_each(self):
        for client in ("b", "c", "d"):
            self.gateway.client_opened(client)
            for number in range(60):
                self.send(1, command=TestWaits.WAIT, client=client, session=b"%016d" % number)
        for client in ("a", "b", "c", "d"):
            self.gateway.client_gone(client)
        self.assertEqual((len(self.gateway._bodies), len(self.gateway.costly.waiting)), (10, 10))
        self.assertEqual(self.steps(), [100, 100, 100, 100, 80])

    def test_after_the_end_of_leadership_nothing_is_left_to_do(self):
        self.gateway.client_gone("a")
        self.gateway.close("")
        self.assertFalse(self.gateway.later)


class TestEndOfLeadership(GatewayCase):
    """Everybody who waits is told, and told the truth."""

    def test_close_tells_what_is_known(self):
        self.send(1, request_id=1)
        self.propose()
        self.send(2, request_id=2)
        self.gateway.close("127.0.0.1:5002")
        found = {request_id: requests.decode_error(body)
                 for _, request_id, _, body in self.answers()}
        self.assertEqual(found[1][:2], (ErrorCode.LEADERSHIP_LOST, "127.0.0.1:5002"))
        self.assertEqual(found[2][:2], (ErrorCode.NOT_LEADER, "127.0.0.1:5002"))
        self.assertTrue(self.gateway.is_idle)
        self.assertEqual(self.gateway.waiting_bytes, 0)

    def test_close_tells_waiting_dequeues(self):
        self.send(1, command=TestWaits.WAIT)
        self.commit()
        self.gateway.close("")
        self.assert_refused(ErrorCode.LEADERSHIP_LOST)
        self.assertEqual(len(self.machine.waits()), 1)      # the wait itself goes on

    def test_after_close_nobody_is_answered_by_an_apply(self):
        self.send(1)
        entry = self.propose()
        self.gateway.close("")
        self.answers()
        self.apply(entry)
        self.assertEqual(self.answers(), [])
        self.send(1, request_id=8)      # leading again: the kept reply
        self.assert_replied(request_id=8)

    def test_another_terms_entry(self):
        self.send(1)
        self.propose(term=1)
        self.apply(encode_entry(self.index, 2, EntryKind.EMPTY, b""))
        self.assert_refused(ErrorCode.LEADERSHIP_LOST)
        self.send(1, request_id=8)      # sent again: admitted anew, not attached to what is gone
        self.commit(term=2)
        self.assert_replied(request_id=8)

    def test_waiter_of_a_dead_client_costs_nothing(self):
        self.send(1)
        entry = self.propose()
        self.gateway.client_gone("a")
        self.apply(entry)
        self.assertEqual(len(self.answers()), 1)        # to a connection that is closed
        self.assertTrue(self.gateway.is_idle)


if __name__ == "__main__":
    unittest.main()
