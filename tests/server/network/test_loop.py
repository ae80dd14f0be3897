"""Loop: wake-ups from threads, and sockets that are closed or replaced within a round."""

import socket
import threading
import time
import unittest
from unittest import mock

from raftnet.server.network import loop as loops
from raftnet.server.network.loop import HEARD_END, HEARD_MAX, READ, WRITE, Loop


class TestLoop(unittest.TestCase):
    """The event loop alone."""

    def setUp(self):
        self.loop = Loop()
        self.addCleanup(self.loop.close)

    def pair(self):
        """Two connected sockets."""
        ends = socket.socketpair()
        for end in ends:
            end.setblocking(False)
            self.addCleanup(end.close)
        return ends

    def test_wake_from_a_thread_ends_a_wait(self):
        thread = threading.Timer(0.02, self.loop.wake)
        thread.start()
        began = time.monotonic()
        self.assertEqual(self.loop.wait(20), 1)
        self.assertLess(time.monotonic() - began, 10)
        thread.join()
        self.assertEqual(self.loop.wait(0), 0)      # the wake-up is used up

    def test_wake_before_the_wait_counts(self):
        for _ in range(100_000):                    # more than the socket holds
            self.loop.wake()
        self.assertEqual(self.loop.wait(20), 1)
        self.assertEqual(self.loop.wait(0), 0)

    def test_time_is_taken_before_the_callbacks(self):
        ours, theirs = self.pair()
        order = []
        self.loop.before_callbacks = lambda: order.append("before")
        self.loop.watch(ours, READ, lambda events: order.append("callback"))
        theirs.send(b"x")
        self.loop.wait(1)
        self.assertEqual(order, ["before", "callback"])

    def test_clients_wait_once_much_was_heard_and_come_first_next_time(self):
        heard = []

        def hear(name):
            def callback(events):
                heard.append(name)
                self.loop.heard += HEARD_MAX / 2 + 1
            return callback
        callbacks = []
        for name in "cccccnnnnnnnn":    # clients, nodes
            ours, theirs = self.pair()
            callbacks.append(hear(f"{name}{len(callbacks)}"))
            self.loop.watch(ours, READ, callbacks[-1])
            theirs.send(b"x")
        shares = []

        class Client:
            is_free = False

            def __init__(self, callback):
                self._callback = callback

            def hear(self, events, bytes_max):
                shares.append(bytes_max)
                self._callback(events)
        self.loop.client_of = lambda callback: (
            Client(callback) if callback in callbacks[:5] else None)
        nodes = {f"n{number}" for number in range(5, 13)}
        rounds = []
        for _ in range(5):
            self.assertEqual(self.loop.wait(1), 13)
            rounds.append(set(heard))
            heard.clear()
        for found in rounds:
            self.assertLessEqual(nodes, found)
            self.assertLessEqual(len(found - nodes), 2)
        self.assertEqual(set.union(*rounds[:4]), {"c0", "c1", "c2", "c3", "c4", *nodes})
        self.assertEqual(set(shares), {HEARD_MAX // 13})

    def test_a_callback_closes_the_other_ready_socket(self):
        first, first_far = self.pair()
        second, second_far = self.pair()
        heard = []

        def closes(other, name):
            def callback(events):
                heard.append(name)
                self.loop.forget(other)
                other.close()
            return callback
        self.loop.watch(first, READ, closes(second, "first"))
        self.loop.watch(second, READ, closes(first, "second"))
        first_far.send(b"x")
        second_far.send(b"x")
        self.loop.wait(1)
        self.assertEqual(len(heard), 1)

    def test_a_callback_replaces_the_other_under_its_descriptor(self):
        first, first_far = self.pair()
        second, second_far = self.pair()
        heard = []
        new = []

        def replaces(other, name):
            def callback(events):
                heard.append(name)
                number = other.fileno()
                self.loop.forget(other)
                other.close()
                fresh = socket.socket()     # the lowest number that is free: the same
                self.addCleanup(fresh.close)
                if fresh.fileno() == number:
                    new.append(fresh)
                    self.loop.watch(fresh, READ, lambda events: heard.append("wrong"))
            return callback
        self.loop.watch(first, READ, replaces(second, "first"))
        self.loop.watch(second, READ, replaces(first, "second"))
        first_far.send(b"x")
        second_far.send(b"x")
        self.loop.wait(1)
        self.assertEqual(len(new), 1)
        self.assertEqual(len(heard), 1)
        self.assertNotIn("wrong", heard)


class CrowdedClient:
    """Hearing it takes as long as the end of a connection; it is heard once."""

    def __init__(self, loop, sock, heard):
        self.sock, self.is_free = sock, False
        self._loop, self._heard = loop, heard

    def hear(self, events, bytes_max=0):
        self._heard.append(self)
        self._loop.heard += HEARD_END
        self._loop.forget(self.sock)


class TestCrowd(unittest.TestCase):
    """400 clients are ready at once, of which a wait hears 66, and leaves 70 in the selector."""

    pair = TestLoop.pair

    def setUp(self):
        self.enterContext(mock.patch.object(loops, "_LEFT_MAX", 70))
        self.loop, self.clients, self.heard = Loop(), [], []
        self.addCleanup(self.loop.close)
        self.loop.client_of = lambda callback: getattr(callback, "__self__", None)
        for _ in range(400):
            ours, theirs = self.pair()
            self.clients.append(CrowdedClient(self.loop, ours, self.heard))
            self.loop.watch(ours, READ, self.clients[-1].hear)
            theirs.close()

    def hear_all(self):
        """How many sockets each wait was told of."""
        return list(iter(lambda: self.loop.wait(0), 0))

    def unheard_after_two_waits(self):
        self.loop.wait(1)
        self.loop.wait(1)
        return [client for client in self.clients if client not in self.heard]

    def test_a_client_with_nothing_under_way_is_heard_next(self):
        self.clients[300].is_free = True
        self.assertNotIn(self.clients[300], self.unheard_after_two_waits())
        self.assertLess(len(self.heard), 200)

    def test_later_waits_do_not_pay_for_all_that_are_left(self):
        self.assertLessEqual(max(self.hear_all()[2:]), 70)
        self.assertCountEqual(self.heard, self.clients)

    def test_newcomers_do_not_keep_the_parked_out(self):
        for _ in range(2):
            self.loop.wait(1)
        for _ in range(9):
            for client in self.heard[-60:]:         # they ask again
                self.loop.watch(client.sock, READ, client.hear)
            self.loop.wait(1)
        self.assertEqual(set(self.heard), set(self.clients))

    def test_a_parked_socket_is_forgotten_or_changed(self):
        *_, changed, forgotten = self.unheard_after_two_waits()
        self.loop.forget(forgotten.sock)
        self.loop.change(changed.sock, READ | WRITE)
        self.hear_all()
        self.assertCountEqual([*self.heard, forgotten], self.clients)

    def test_the_parked_are_heard_when_all_before_them_have_gone(self):
        unheard = self.unheard_after_two_waits()
        for client in unheard[:-1]:
            self.loop.forget(client.sock)
        began = time.monotonic()
        for _ in range(2):
            self.loop.wait(20)
        self.assertIs(self.heard[-1], unheard[-1])
        self.assertLess(time.monotonic() - began, 10)


if __name__ == "__main__":
    unittest.main()
