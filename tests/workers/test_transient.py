"""The pool and both consume() loops outlast the same errors, and no message loses an attempt."""

import asyncio
import functools
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.client import AsyncClient, Client, RefusedError
from raftnet.client.calls import retrying
from raftnet.client.core import session
from raftnet.config import MachineConfig
from raftnet.errors import ErrorCode
from raftnet.wire import commands, requests
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation
from tests.support import fakenode
from tests.support.fakenode import SILENT_AFTER, Refuse
from tests.workers.pools import LIMIT_S, PoolCase

COUNT = 4
LEASES_MAX = 8


class TransientErrors:
    """The shared tests. A subclass has `consume`, which starts a consumer of the queue `jobs`, and
    returns its future and a function that stops it. `done` lists the ids and attempts of its jobs.
    """

    def setUp(self):
        self.enterContext(
            mock.patch.object(
                fakenode,
                "MachineConfig",
                functools.partial(MachineConfig, leases_max=LEASES_MAX, waiters_max=1),
            )
        )
        self.enterContext(mock.patch.multiple(retrying, PAUSE_S_MIN=0.01, PAUSE_S_MAX=0.01))
        super().setUp()
        self.threads = self.enterContext(ThreadPoolExecutor())
        self.faults = {}  # by the number of a lease: what happens to each of its attempts
        numbers, handle = {}, fakenode._Connection._handle

        def handle_with_faults(connection, kind, request_id, body):
            if kind == Kind.REQUEST and any(
                command[0] == Operation.LEASE_WITH
                for command in commands.split_commands(body, requests.REQUEST_HEAD_BYTES)
            ):
                number = numbers.setdefault(requests.decode_request_head(body)[:2], len(numbers))
                if (fault := (self.faults.get(number) or [None]).pop(0)) == SILENT_AFTER:
                    self.cluster.execute(body, mock.Mock(), request_id)
                    return True
                if fault is not None:
                    return connection._perform(request_id, fault)
            return handle(connection, kind, request_id, body)

        self.enterContext(mock.patch.object(fakenode._Connection, "_handle", handle_with_faults))

    def start_consumer(self, timeout_s=None, waits=True):
        self.ended, self.stop = self.consume(
            self.enterContext(Client([self.leader.address], timeout_s)), waits
        )
        self.addCleanup(self.stop)

    def until_said(self, text):
        self.until(
            lambda: (
                self.ended.done()
                and self.ended.result()
                or any(text in record.getMessage() for record in list(self.records))
            ),
            f"the log has {text}",
        )

    def check_first_attempts(self, ids):
        """Wait until no message is ready. Each must then have run once, and none be left leased."""
        self.until(lambda: self.ended.done() or not self.queue.size().messages, "all are leased")
        self.until(lambda: self.ended.done() or self.done()[-1:] == [(ids[-1], 1)], "all have run")
        self.stop()
        self.ended.result(LIMIT_S)
        self.assertEqual(self.done(), [(each, 1) for each in ids])
        self.assertEqual(self.queue.leases()[1], [])
        self.assertNotIn("expired", " ".join(record.getMessage() for record in self.records))

    def fill(self):
        return list(self.queue.enqueue_batch(["nothing"] * COUNT))

    def stall(self, *numbers):
        """These leases are executed, but three attempts of each get no answer."""
        self.faults = {number: [SILENT_AFTER] * 3 for number in numbers}
        ids = self.fill()
        self.start_consumer(timeout_s=0.1, waits=False)  # a wait would add to the time limit
        self.check_first_attempts(ids)
        self.until_said("cluster unavailable")
        self.assertFalse(any(self.faults.values()))

    def test_a_stall_of_the_first_lease(self):
        self.stall(0)

    def test_a_stall_of_a_lease_that_follows_an_acknowledgement(self):
        self.stall(1)

    def test_a_stall_beyond_the_retry_window(self):
        self.enterContext(mock.patch.object(session, "RESEND_S", 0.05))
        self.stall(0, 1)

    def test_refusals_that_end_by_themselves(self):
        codes = ErrorCode.FULL, ErrorCode.FULL, None, ErrorCode.FULL, ErrorCode.SESSION_LIMIT
        self.faults = {number: [Refuse(code)] for number, code in enumerate(codes) if code}
        ids = self.fill()
        self.start_consumer()
        self.check_first_attempts(ids)
        self.assertFalse(any(self.faults.values()))

    def test_the_limit_on_leases(self):
        other = self.client.queue("other")
        other.enqueue_batch(["x"] * LEASES_MAX)
        held, ids = other.lease(600, LEASES_MAX), self.fill()
        self.start_consumer()
        self.until_said("leases_max")
        self.client.ack(held)
        self.check_first_attempts(ids)

    def test_the_limit_on_waiters(self):
        other = self.client.queue("other")
        self.threads.submit(other.dequeue, LIMIT_S)
        self.until(self.cluster.waits, "another consumer waits")
        self.addCleanup(other.enqueue, "x")
        self.start_consumer()
        self.until_said("waiters_max")
        self.check_first_attempts(self.fill())

    def test_stop_ends_a_pause(self):
        self.enterContext(mock.patch.multiple(retrying, PAUSE_S_MIN=600, PAUSE_S_MAX=600))
        self.faults = {0: [Refuse(ErrorCode.FULL)]}
        self.start_consumer()
        self.until_said("FULL")
        self.stop()
        self.ended.result(LIMIT_S)

    def test_a_refusal_that_cannot_heal_is_raised(self):
        self.faults = {1: [Refuse(ErrorCode.FORBIDDEN)]}
        self.start_consumer()
        self.fill()
        with self.assertRaises(RefusedError) as raised:
            self.ended.result(LIMIT_S)
        self.assertEqual(raised.exception.code, ErrorCode.FORBIDDEN)


class Pool(TransientErrors, PoolCase):
    def consume(self, client, waits):
        with mock.patch.object(self, "client", client):
            pool = self.start_pool(burst=not waits)
        return pool.ended, pool.stop

    def done(self):
        return [(job["id"], job["attempt"]) for job in self.logged()]


class BlockingLoop(TransientErrors, PoolCase):
    def consume(self, client, waits):
        self.got, loop = (
            [],
            client.queue("jobs").consume(prefetch=1, wait_s=None if waits else 0, auto_ack=True),
        )
        return self.threads.submit(self.got.extend, (each for each in loop)), loop.stop

    def done(self):
        return [(message.id, message.deliveries) for message in list(self.got)]


class AsyncLoop(BlockingLoop):
    def consume(self, client, waits):
        client = AsyncClient(client.servers, client.timeout_s)
        self.got, loop = (
            [],
            client.queue("jobs").consume(prefetch=1, wait_s=None if waits else 0, auto_ack=True),
        )

        async def run():
            async with client:
                async for message in loop:
                    self.got += [message]

        return self.threads.submit(asyncio.run, run()), loop.stop


if __name__ == "__main__":
    unittest.main()
