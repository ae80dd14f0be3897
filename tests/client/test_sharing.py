"""One Client for many: threads, children of a fork, signal handlers that raise."""

import dis
import gc
import os
import pickle
import signal
import sys
import time
import traceback
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet import errors
from raftnet.client import Client, NoAnswerError
from raftnet.client.core import leadersearch
from raftnet.client.watching import PREFIX, watch
from tests.support.fakenode import FakeCluster, next_link
from tests.thorough import only_thorough, runs

_WAIT_S = 20.0


class SharingTest(unittest.TestCase):
    """One node and one client."""

    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.node = self.cluster.node()
        self.client = Client([self.node.address], timeout_s=10)
        self.addCleanup(self.client.close)
        self.queue = self.client.queue()

    def until(self, condition) -> None:
        """Wait until something is so."""
        deadline = time.monotonic() + _WAIT_S
        while not condition():
            self.assertLess(time.monotonic(), deadline, "it never came")
            time.sleep(0.002)

    def child(self, work) -> int:
        """Perform it in a forked child; its process id. The child ends with 0 where it is true."""
        with warnings.catch_warnings(action="ignore"):  # Python warns of a fork beside threads
            pid = os.fork()
        if pid:
            return pid
        status = 1
        try:
            status = 0 if work() else 2
        finally:
            if status:
                traceback.print_exc()
            os._exit(status)

    def assert_ends_well(self, pid: int) -> None:
        self.assertEqual(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), 0)


@unittest.skipUnless(hasattr(os, "fork"), "this system has no fork")
class ForkTest(SharingTest):
    """The parent has used the client before."""

    def setUp(self):
        super().setUp()
        self.queue.enqueue("first")

    def test_each_child_has_sessions_of_its_own(self):
        def work(number: int) -> bool:
            with self.client:  # as a worker that ends its client
                self.client.kv_put(f"key {number}", "x")
                return self.queue.enqueue(f"of {number}") > 1

        for pid in [self.child(lambda number=number: work(number)) for number in range(4)]:
            self.assert_ends_well(pid)
        self.queue.enqueue("last")
        self.assertEqual(
            sorted(self.cluster.messages()),
            [b"first", b"last", *(b"of %d" % number for number in range(4))],
        )
        self.assertEqual(len(list(self.client.kv_list("key "))), 4)

    def test_what_the_parent_began_is_refused_in_the_child(self):
        stream = self.client.queue("s").enqueue_stream(iter(["a", None, "b"]))
        next(stream)
        self.client.kv_put("k", "1")
        watching = watch(self.client, PREFIX, b"", 1)
        self.addCleanup(watching.close)

        def is_refused(call) -> bool:
            try:
                call()
            except NoAnswerError as error:
                return "before the fork" in str(error) and not error.known
            return False

        self.assert_ends_well(
            self.child(
                lambda: (
                    is_refused(lambda: list(stream))
                    and is_refused(lambda: next(watching))
                    and self.queue.enqueue("child") > 1
                )
            )
        )
        self.assertEqual(len(list(stream)), 1)
        self.assertEqual(self.cluster.messages(b"s"), [b"a", b"b"])

    def test_a_child_leaves_the_block_of_its_parents_message_without_settling_it(self):
        def leave_block() -> bool:
            message.__exit__(None, None, None)
            message.__exit__(SystemExit, SystemExit(), None)
            return True

        (message,) = self.queue.lease(60)
        with message:
            self.assert_ends_well(self.child(leave_block))
            self.assertEqual(self.queue.describe().leased, 1)
        self.assertEqual((self.queue.describe().leased, self.cluster.messages()), (0, []))
        self.assertFalse(message.lost)

    def test_a_child_does_not_continue_its_parents_loop(self):
        def continue_loop() -> bool:
            with self.assertRaisesRegex(NoAnswerError, "before the fork"):
                next(messages)
            return True

        self.queue.enqueue_batch(["second", "third"])
        messages = iter(self.queue.consume(wait_s=0, auto_ack=True))
        next(messages)
        next(messages)  # the third message is prefetched now
        self.assert_ends_well(self.child(continue_loop))
        self.assertEqual(self.queue.describe().leased, 2)
        self.assertEqual([message.text for message in messages], ["third"])

    def test_a_child_keeps_no_connection_of_the_parents_open(self):
        """The node must notice when the parent ends, whoever lives on."""
        readable, writable = os.pipe()
        pid = self.child(lambda: os.close(writable) is None and os.read(readable, 1) == b"")
        self.client.close()
        self.node.connections[0]._thread.join(_WAIT_S)
        self.assertFalse(self.node.connections[0]._thread.is_alive())
        os.close(writable)
        os.close(readable)
        self.assert_ends_well(pid)


class ThreadsTest(SharingTest):
    """They share client and queue."""

    def run_all(self, *works) -> None:
        """Each in a thread of its own."""
        with ThreadPoolExecutor(len(works)) as threads:
            for future in [threads.submit(work) for work in works]:
                future.result(2 * _WAIT_S)

    def test_every_message_reaches_one(self):
        count, got = 400, []
        self.queue.enqueue_batch([str(number) for number in range(count)])

        def take() -> None:
            while (message := self.queue.dequeue()) is not None:
                got.append(message.text)

        self.run_all(*[take] * 6)
        self.assertEqual(sorted(got, key=int), [str(number) for number in range(count)])

    def test_a_call_that_waits_holds_up_no_other(self):
        got = []

        def feed() -> None:
            self.until(self.cluster.waits)
            for name in ("b", "a"):
                self.client.queue(name).enqueue(name)

        self.run_all(
            lambda: got.append(self.client.queue("a").dequeue(wait_s=_WAIT_S).text),
            lambda: got.append(self.client.queue("b").dequeue(wait_s=_WAIT_S).text),
            feed,
        )
        self.assertEqual(sorted(got), ["a", "b"])

    def test_tokens_and_indexes_are_a_threads_own(self):
        self.queue.enqueue("x")
        token = self.client.resume_token
        self.queue.size()
        index = self.client.read_index

        def work() -> None:
            self.assertIsNone(self.client.resume_token)
            self.assertIsNone(self.client.read_index)
            self.queue.enqueue("y")
            self.queue.size()

        self.run_all(work)
        self.assertEqual((self.client.resume_token, self.client.read_index), (token, index))

    def test_few_connections_are_kept(self):
        def feed() -> None:
            self.until(lambda: len(self.cluster.waits()) == 12)
            self.queue.enqueue_batch(["x"] * 12)

        self.run_all(*[lambda: self.queue.dequeue(wait_s=_WAIT_S)] * 12, feed)
        self.assertGreater(len(self.client._pool._free), 8)
        for channel in self.client._pool._free:
            channel.used -= 100
        for _ in range(12):
            self.queue.size()
        self.assertEqual(len(self.client._pool._free), 8)


class InterruptTest(SharingTest):
    """An exception that is no answer ends the call, and the next one works."""

    def strike_at(self, place: int, kind: type[BaseException]) -> bool:
        """Raise it in that line of a call that has to connect; False where the call had fewer."""
        left = place

        def strike(frame, event, _):
            nonlocal left
            if "raftnet" not in frame.f_globals["__name__"]:
                return None
            # No signal handler runs at this instruction. An error there would corrupt sys.exc_info.
            if dis.opname[frame.f_code.co_code[frame.f_lasti]] == "PUSH_EXC_INFO":
                return strike
            left -= event == "line"
            if not left:
                raise kind("struck")
            return strike

        next_link(self.client).close()
        try:
            sys.settrace(strike)
            self.queue.enqueue("x")
            sys.settrace(None)
            self.assertGreater(left, 0, "it was swallowed")
        except kind as error:
            self.assertEqual(str(error), "struck")
        finally:
            sys.settrace(None)
        return left <= 0

    @only_thorough
    @mock.patch.object(leadersearch, "DIAL_SPAN_S", 0.0)
    def test_in_any_line(self):
        warnings.simplefilter("ignore", ResourceWarning)  # of a socket that was not kept yet
        # Python ignores what is raised while it collects an old generator: none is collected now.
        gc.disable()
        self.addCleanup(gc.enable)
        place, struck, step = 1, 0, runs(5, 1)  # an odd step: either error in turn
        while self.strike_at(place, (KeyboardInterrupt, TimeoutError)[place % 2]):
            place += step
            struck += 1
            self.queue.enqueue("after")
        self.assertGreater(place, 100)
        self.assertIsNone(sys.exception())
        self.assertEqual(self.cluster.messages().count(b"after"), struck)

    @unittest.skipUnless(hasattr(signal, "SIGALRM"), "this system has no SIGALRM")
    def test_a_time_limit_ends_a_wait(self):
        def strike(number, frame):
            if self.cluster.waits():
                signal.setitimer(signal.ITIMER_REAL, 0)
                raise TimeoutError("the job took too long")

        before = signal.signal(signal.SIGALRM, strike)
        self.addCleanup(signal.signal, signal.SIGALRM, before)
        self.addCleanup(signal.setitimer, signal.ITIMER_REAL, 0)
        signal.setitimer(signal.ITIMER_REAL, 0.01, 0.01)
        with self.assertRaisesRegex(TimeoutError, "the job took too long"):
            self.queue.dequeue(wait_s=_WAIT_S)
        self.until(lambda: not self.cluster.waits())
        self.queue.enqueue("x")
        self.assertEqual(self.queue.dequeue().text, "x")


class PickleTest(unittest.TestCase):
    """Errors go from worker processes to whoever started them."""

    def test_every_error(self):
        for error in (
            errors.NoAnswerError("a", False, "b:1"),
            errors.MalformedError("a"),
            errors.RefusedError(3, "a", "h:1"),
            errors.FrameError("a"),
            errors.CorruptFileError("p", 7, "a"),
            errors.StateRefusedError(2, "a", 5, b"v", 1),
        ):
            with self.subTest(error):
                again = pickle.loads(pickle.dumps(error))
                self.assertEqual(
                    (type(again), str(again), vars(again)), (type(error), str(error), vars(error))
                )


if __name__ == "__main__":
    unittest.main()
