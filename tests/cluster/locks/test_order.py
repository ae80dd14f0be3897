"""The order of a lock's waiters, and waiters that die, freeze or give up. One node."""

import asyncio
import select
import subprocess
import sys
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.client import AsyncClient, Client, NoAnswerError
from raftnet.client.calls.locks import LockClaim
from raftnet.client.locks import CommandLock
from tests.cluster.locks.scene import (
    ASYNCIO,
    BLOCKING,
    COMMAND,
    KINDS,
    LIBRARIES,
    NEVER_EXPIRES_S,
    WAIT_S,
    LockCase,
    endless_turns,
    used,
)
from tests.support import forks, launch
from tests.support.interrupts import Interrupts
from tools.processes import ROOT, LocalCluster, wait_until

setUpModule = forks.instead_of_starts

MANY = 20
TIMED_OUT = {BLOCKING: "timed out", ASYNCIO: "timed out", COMMAND: "exit 3"}
_FORKS_WHILE_WAITING = """
import os, sys, threading, warnings
from raftnet.client import Client

def take(name):
    with client.lock(sys.argv[2], ttl_s=3600, wait_s=120):
        print(name, flush=True)

warnings.simplefilter("ignore")  # about a fork with threads
client = Client(sys.argv[1], timeout_s=120)
parent = threading.Thread(target=take, args=["parent"])
parent.start()
input()
if not os.fork():
    take("child")
    os._exit(0)
parent.join()
os.wait()
"""


class Order(LockCase):
    """The node never passes a waiter over, so a waiter that stays in the line blocks the test."""

    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(endless_turns())
        cls.cluster = cls.enterClassContext(LocalCluster(1)).start(WAIT_S)

    def test_waiters_get_the_lock_in_the_order_of_their_arrival(self):
        holder = self.hold()
        self.assert_served_in_order(holder, self.line_up(*KINDS, *LIBRARIES))

    def test_a_holder_that_acquires_again_goes_to_the_back(self):
        for kind in LIBRARIES:
            with self.subTest(kind):
                holder = self.hold(kind)
                first, second = self.line_up(*LIBRARIES)
                first.freeze()  # so the key is free when the holder asks again
                holder.do("release acquire")
                self.assertEqual(holder.says(), "released")
                self.wait_for_line(3)
                first.resume()
                waiters = [first, second, holder]
                self.assertEqual(self.take_turns(waiters, holder), waiters)

    def test_a_single_try_does_not_jump_the_line(self):
        for kind in KINDS:
            holder = self.hold()
            (waiter,) = self.line_up(BLOCKING)
            waiter.freeze()
            holder.release()
            (hasty,) = self.line_up(kind, wait_s=0)
            waiter.resume()
            self.assertEqual(hasty.says(), TIMED_OUT[kind])
            waiter.acquires()
            waiter.release()

    def test_killed_waiters_leave_the_line(self):
        holder = self.hold()
        waiters = self.line_up(*KINDS, *LIBRARIES)
        for waiter in waiters[::2]:
            waiter.kill()
        self.wait_for_line(2)
        self.assert_served_in_order(holder, waiters[1::2])

    def test_a_waiter_that_is_killed_in_its_turn_passes_it_on(self):
        holder = self.hold()
        first, *others = self.line_up(COMMAND, *LIBRARIES)
        first.freeze()
        holder.release()
        first.kill()
        self.assertEqual(self.take_turns(others, holder), others)
        self.assert_nothing_remains()

    def test_interrupted_and_cancelled_waiters_leave_the_line(self):
        holder = self.hold()
        blocking, asynchronous, command, last = self.line_up(*KINDS, BLOCKING)
        for waiter in (blocking, asynchronous):
            waiter.interrupt()
            self.assertEqual(waiter.says(), "interrupted")
        command.interrupt()
        self.assertEqual(command.process.wait(), 130)
        self.wait_for_line(1)
        for length, waiter in enumerate((asynchronous, blocking), 2):
            waiter.do("acquire")
            self.wait_for_line(length)
        self.assert_served_in_order(holder, [last, asynchronous, blocking])

    def test_waiters_that_time_out_leave_the_line(self):
        holder = self.hold()
        for waiter in [self.start(kind, wait_s=0.2) for kind in KINDS]:
            self.assertEqual(waiter.says(), TIMED_OUT[waiter.kind])
        self.wait_for_line(0)
        self.assert_served_in_order(holder, self.line_up(BLOCKING))

    def test_a_deleted_key_starts_the_next_turn(self):
        holder = self.hold()
        waiters = self.line_up(*LIBRARIES)
        self.client.kv_delete(self.key)
        self.assertEqual(self.take_turns(waiters, holder), waiters)

    def test_a_key_that_a_transaction_deletes_starts_the_next_turn(self):
        holder = self.hold()
        waiters = self.line_up(*LIBRARIES)
        self.client.execute([{"delete": self.key}, {"delete": "another key"}])
        self.assertEqual(self.take_turns(waiters, holder), waiters)

    def test_an_expired_holder_is_replaced_by_the_first_waiter(self):
        holder = self.hold()
        waiters = self.line_up(*LIBRARIES)
        holder.kill()
        self.client.kv_put(self.key, self.client.kv_get(self.key).value, ttl_s=0.05)
        self.assertEqual(self.take_turns(waiters, holder), waiters)
        self.assert_nothing_remains()

    def test_a_key_that_is_no_lock_is_refused(self):
        self.client.kv_put(self.key, "an ordinary value")
        for kind in KINDS:
            self.assertIn("cannot be used as a lock", self.start(kind).says())
        self.wait_for_line(0)

    def test_an_outage_does_not_prolong_a_wait(self):
        self.hold()
        (node,) = self.cluster.nodes
        self.addCleanup(node.resume)
        waiters = [self.start(kind, wait_s=1) for kind in LIBRARIES]

        def all_have_waited():  # on a busy machine, some have given up already
            finished = select.select(waiters, [], [], 0)[0]
            return len(finished) + self.line_length() == len(waiters)

        wait_until(all_have_waited, WAIT_S, "the waiters are in line")
        node.suspend()
        for waiter in waiters:
            self.assertEqual(waiter.says(), "timed out")

    def test_each_key_has_its_own_line(self):
        holder = self.hold()
        waiters = self.line_up(BLOCKING)
        for key in (self.key[:-1], f"{self.key}s"):
            with self.client.lock(key, wait_s=0):
                pass
        self.assert_served_in_order(holder, waiters)

    def test_a_turn_writes_one_put_and_one_delete(self):
        holder = self.hold()
        waiters = self.line_up(*KINDS, *LIBRARIES)
        holder.release()
        self.take_turns(waiters, holder)
        log = launch.mqclient(self.cluster.addresses, "log").stdout
        commands = [line for line in log.splitlines() if self.key in line]
        self.assertEqual(len(commands), 2 * (1 + len(waiters)), commands)

    def test_many_turns_leave_nothing_behind(self):
        def usage():
            limits = ("sessions_max", "connections_max", "keys_max")
            return [used(self.client, limit) for limit in limits], self.client.queues()

        def go_round():
            for holder, waiter in (pair, reversed(pair)):
                waiter.do("acquire")
                self.wait_for_line(1)
                holder.release()
                waiter.acquires()

        second = self.hold(ASYNCIO)
        second.release()
        pair = self.hold(), second
        go_round()
        counts, queues = usage()
        for _ in range(10):
            go_round()
        later_counts, later_queues = usage()
        self.assertEqual(later_queues, queues)
        for count, later in zip(counts, later_counts, strict=True):
            self.assertLessEqual(later, count + 2)  # the node may not have seen a close yet


class OneClient(LockCase):
    """Waiters in threads, tasks and forks of one client."""

    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(endless_turns())
        cls.cluster = cls.enterClassContext(LocalCluster(1)).start(WAIT_S)

    def test_threads_are_served_in_order_and_hold_up_no_other_call(self):
        owners = []

        def take(number):
            with self.client.lock(self.key, NEVER_EXPIRES_S, WAIT_S):
                owners.append(number)

        with ThreadPoolExecutor(MANY) as threads, self.client.lock(self.key, NEVER_EXPIRES_S):
            for number in range(MANY):
                threads.submit(take, number)
                self.wait_for_line(number + 1)  # this asks through the same client
        self.assertEqual(owners, list(range(MANY)))
        self.assert_nothing_remains()

    def test_tasks_are_served_in_order_without_the_cancelled_ones(self):
        owners = []

        async def take(client, number):
            async with client.lock(self.key, NEVER_EXPIRES_S, WAIT_S):
                owners.append(number)

        async def main():
            async with (
                AsyncClient(self.cluster.endpoint, WAIT_S) as client,
                asyncio.TaskGroup() as group,
                client.lock(self.key, NEVER_EXPIRES_S),
            ):
                tasks = []
                for number in range(MANY):
                    tasks.append(group.create_task(take(client, number)))
                    await asyncio.to_thread(self.wait_for_line, number + 1)
                for task in tasks[::2]:
                    task.cancel()

        asyncio.run(main())
        self.assertEqual(owners, list(range(1, MANY, 2)))
        self.assert_nothing_remains()

    def test_ctrl_c_at_any_point_of_a_wait_leaves_the_line(self):
        self.client.kv_put(self.key, "a holder", NEVER_EXPIRES_S)
        # An interrupt between two statements can leave a socket to be closed by its finalizer.
        self.enterContext(warnings.catch_warnings(action="ignore", category=ResourceWarning))
        interrupts = Interrupts()
        with Client(self.cluster.endpoint, WAIT_S) as client:
            lock = client.lock(self.key, wait_s=0.002)
            while interrupts.remain:
                self.assertFalse(lock.acquire())  # it is connected
                with interrupts.next():
                    lock.acquire()
                self.wait_for_line(0)
        self.assertGreater(len(interrupts.points), 50)

    def test_a_command_does_not_wait_behind_its_own_put(self):
        take = LockClaim.take
        numbers = []

        def lose_the_first_reply(claim, state):
            is_taken = yield from take(claim, state)
            numbers.append(claim.number)
            if len(numbers) == 1:
                raise NoAnswerError("the reply was lost", True)
            return is_taken

        lock = CommandLock(self.client, self.key, WAIT_S, None, self.fail)
        with mock.patch.object(LockClaim, "take", lose_the_first_reply):
            self.assertTrue(lock.acquire())
        self.assertEqual(lock.number, numbers[0])
        lock.release()
        self.assertTrue(lock.lost.wait(WAIT_S))  # its watch has ended
        self.assert_nothing_remains()

    def test_a_forked_child_waits_behind_its_parent(self):
        self.client.kv_put(self.key, "a holder", NEVER_EXPIRES_S)
        words = sys.executable, "-c", _FORKS_WHILE_WAITING, self.servers, self.key
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        process = self.enterContext(subprocess.Popen(words, cwd=ROOT, text=True, **pipes))
        self.addCleanup(process.kill)
        self.wait_for_line(1)
        print("fork", file=process.stdin, flush=True)
        self.wait_for_line(2)
        self.client.kv_delete(self.key)
        self.assertEqual(process.communicate(timeout=WAIT_S)[0], "parent\nchild\n")
        self.assert_nothing_remains()

    def test_a_task_that_is_cancelled_at_any_step_does_not_block_the_line(self):
        async def cancel_after(client, steps):
            """Return whether the task had the lock before it was cancelled."""
            lock = client.lock(self.key, NEVER_EXPIRES_S)
            acquiring = asyncio.create_task(lock.acquire())
            for _ in range(steps):
                await asyncio.sleep(0)
                self.client.kv_put("pause", "")  # the node has now answered the task's request
            is_done = not acquiring.cancel()
            await asyncio.wait([acquiring])
            await lock.release()
            async with client.lock(self.key, wait_s=WAIT_S):
                return is_done

        async def main():
            async with AsyncClient(self.cluster.endpoint, WAIT_S) as client:
                steps = 0
                while not await cancel_after(client, steps):
                    steps += 1

        asyncio.run(main())
        self.assert_nothing_remains()


class FrozenWaiters(LockCase):
    """The node has its default settings."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(1)).start(WAIT_S)

    def test_they_are_passed_over_and_get_the_lock_after_they_wake_up(self):
        holder = self.hold()
        *frozen, last = self.line_up(*KINDS, BLOCKING)
        for waiter in frozen:
            waiter.freeze()
        holder.release()
        self.assertGreater(last.acquires(), holder.number)
        for waiter in frozen:
            waiter.resume()
        self.wait_for_line(3)
        self.assertEqual(self.client.kv_get(self.key).version, last.number)
        last.release()
        self.take_turns(frozen, last)
        self.assert_nothing_remains()
