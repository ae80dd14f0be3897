"""Async code never waits for the application's threads: not to look up a name, to connect, or to
send a blocking request."""

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.client import AsyncClient, Client, lockstate
from raftnet.client.aio import consumer, dialling, threads
from raftnet.client.blocking import lookups
from raftnet.client.blocking.threads import NoThreadError
from raftnet.client.calls import consuming
from raftnet.client.core.clocks import clock
from raftnet.tasks import App
from tests.client.test_dialling import DiallingCase
from tests.workers.pools import ProgramCase
from tools.processes import ROOT, LocalCluster, free_ports, wait_until

LIMIT_S = 60.0
AT_EXIT = """
import asyncio, atexit, sys
from raftnet import App, AsyncClient

app = App("mail", sys.argv[1])

@app.task
def send(name: str) -> None: ...

async def farewell() -> None:
    async with AsyncClient(sys.argv[1]) as client:
        await client.queue().enqueue("a")
    print((await send.using(unique="ada").aenqueue("ada")).id)

atexit.register(lambda: asyncio.run(farewell()))
"""
WORKFLOW = """
import asyncio
from concurrent.futures import ThreadPoolExecutor
from raftnet import App
from raftnet.tasks import astep

app = App("shop")

@app.task(attempts=1)
async def double(number: int) -> int:
    useless = ThreadPoolExecutor()
    useless.shutdown()
    asyncio.get_running_loop().set_default_executor(useless)
    return await astep("divide", lambda: 2 * number * number // number)

if __name__ == "__main__":
    jobs = [double.enqueue(number) for number in (21, 0)]
    app.client.work("shop:app", processes=1, concurrency=2, burst=True)
    print(jobs[0].result(), app.client.queue("shop.dead").inspect()[1][0].history[-1].text)
"""


@contextlib.asynccontextmanager
async def busy_application():
    """Occupy the loop's default executor, and make the loop's own look-ups hang."""
    loop = asyncio.get_running_loop()
    released = threading.Event()
    loop.set_default_executor(ThreadPoolExecutor(1))
    busy = loop.run_in_executor(None, released.wait)

    async def hang(*_, **__):
        await asyncio.Event().wait()

    try:
        with mock.patch.object(type(loop), "getaddrinfo", hang):  # uvloop has further threads
            async with asyncio.timeout(LIMIT_S):
                yield
    finally:
        released.set()
        await busy


async def until(condition):
    while not condition():
        await asyncio.sleep(0.01)


class LookUpTest(DiallingCase):
    async def enqueue(self, address):
        async with AsyncClient(address, LIMIT_S) as client:
            await client.queue().enqueue("a")

    def held_name(self):
        """Return a name, the event that ends its look-ups, and a list with an item for each."""
        released, begun = threading.Event(), []
        self.addCleanup(released.set)
        name = self.name(self.leader, before=lambda: (begun.append(1), released.wait()))
        return name, released, begun

    def test_a_name_beside_a_busy_application(self):
        async def main():
            async with busy_application():
                await self.enqueue(self.name(self.leader))

        asyncio.run(main())
        self.assertEqual(self.cluster.messages(), [b"a"])

    def test_both_clients_share_a_look_up_that_a_cancel_does_not_end(self):
        name, released, begun = self.held_name()

        async def main():
            lookup = lookups.look_up(name)  # as a blocking client does
            cancelled, patient = [asyncio.create_task(self.enqueue(name)) for _ in range(2)]
            await until(lambda: len(lookup.listeners) == 2)
            cancelled.cancel()
            await until(lambda: len(lookup.listeners) == 1)
            released.set()
            await patient

        asyncio.run(asyncio.wait_for(main(), LIMIT_S))
        self.assertEqual((self.cluster.messages(), begun), ([b"a"], [1]))

    def test_a_look_up_that_outlasts_its_loop(self):
        name, released, _ = self.held_name()
        lookup = lookups.look_up(name)
        waiting = dialling._infos_of_name(name)
        with contextlib.closing(waiting), mock.patch("threading.excepthook") as hook:
            with contextlib.closing(asyncio.new_event_loop()) as loop:
                loop.call_soon(waiting.send, None)
                loop.run_until_complete(until(lambda: lookup.listeners))
            released.set()
            lookup._thread.join()
        hook.assert_not_called()

    def test_a_failed_look_up_is_repeated(self):
        failure = socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        answers = mock.Mock(side_effect=[failure, failure, None])
        with self.assertLogs("raftnet") as logs:
            asyncio.run(self.enqueue(self.name(self.leader, before=answers)))
        self.assertIn("failure in name resolution", logs.output[0])
        self.assertEqual(self.cluster.messages(), [b"a"])

    def test_no_thread_can_start(self):
        with mock.patch.object(lookups, "start_thread", side_effect=NoThreadError("too many")):
            asyncio.run(self.enqueue(self.name(self.leader)))
        self.assertEqual(self.cluster.messages(), [b"a"])

    def test_while_the_interpreter_exits(self):
        address = self.leader.address.replace("127.0.0.1", "localhost")
        ended = subprocess.run(
            [sys.executable, "-c", AT_EXIT, address],
            cwd=ROOT,
            timeout=120,
            check=True,
            capture_output=True,
            text=True,
        )
        self.assertEqual(ended.stderr, "")
        self.assertRegex(ended.stdout, r"^\d+\n$")
        self.assertEqual(self.cluster.messages(), [b"a"])


class BlockingRequestTest(DiallingCase):
    def test_a_unique_call_beside_a_busy_application(self):
        app = App("mail", self.leader.address)
        self.addCleanup(app.client.close)

        @app.task
        def send(name: str) -> None: ...

        async def main():
            async with busy_application():
                return [(await send.using(unique="ada").aenqueue("ada")).id for _ in range(2)]

        first, second = asyncio.run(main())
        self.assertEqual(first, second)

    def test_an_operators_call_beside_a_busy_application(self):
        async def main():
            async with busy_application(), AsyncClient(self.leader.address) as client:
                await client.snapshot()

        with (
            mock.patch.object(AsyncClient, "blocking", side_effect=LookupError("has a thread")),
            self.assertRaisesRegex(LookupError, "has a thread"),
        ):
            asyncio.run(main())


class WorkerTest(ProgramCase):
    def test_steps_results_and_failures_are_stored_without_the_default_executor(self):
        (self.folder / "shop.py").write_text(WORKFLOW)
        out, err = self.program("shop.py").communicate(timeout=120)
        self.assertRegex(out, "^42 .*ZeroDivisionError", err)


class ThreadsTest(unittest.TestCase):
    def test_further_calls_wait_and_the_threads_end(self):
        executor, released = threads._BriefThreads(), threading.Event()
        self.addCleanup(released.set)

        def call():
            released.wait()
            return threading.current_thread()

        with mock.patch.object(threads, "THREADS_MAX", 2):
            *futures, cancelled = [executor.submit(call) for _ in range(6)]
        self.assertTrue(cancelled.cancel())
        released.set()
        used = {future.result(LIMIT_S) for future in futures}
        self.assertLessEqual(len(used), 2)
        wait_until(lambda: not any(each.is_alive() for each in used), LIMIT_S, "they end")

    def test_the_caller_runs_the_call_if_no_thread_can_start(self):
        executor = threads._BriefThreads()
        with mock.patch.object(threads, "start_thread", side_effect=NoThreadError("too many")):
            for _ in range(2):
                self.assertEqual(
                    executor.submit(threading.get_ident).result(0), threading.get_ident()
                )

    def test_a_forked_child_has_its_own_threads(self):
        parents = threads.own_executor()
        with mock.patch.object(os, "getpid", return_value=0):
            self.assertIsNot(threads.own_executor(), parents)


class FailoverTest(unittest.TestCase):
    """Real nodes that know each other by name. Renewals are frequent, and nothing expires, so the
    test checks that the new leader gets them."""

    TTL_S = 300

    def test_a_lock_and_a_lease_are_renewed_beside_a_busy_application(self):
        self.enterContext(mock.patch.object(lockstate, "RENEWALS", 1000))
        for module in consuming, consumer:
            self.enterContext(mock.patch.object(module, "EXTENDS", 1000))
        names = [f"localhost:{port}" for port in free_ports(3)]
        with LocalCluster(founders=False) as cluster:
            for name in names:
                cluster.add(name, [name, "--cluster", ",".join(names)])
            cluster.start()
            with Client(names, LIMIT_S) as observer:
                asyncio.run(self.hold(names, cluster.leader(), observer.queue("mail")))

    async def hold(self, names, leader, observed):
        def lease_ends_ms():
            _, (listed,) = observed.inspect(1, state="leased")
            return listed.due_ms

        async def fail_over(lock):
            leader.kill()
            first_end_ms = lease_ends_ms()  # waits for the new leader
            elected_at = clock()
            await until(lambda: lock._claim.sure_until > elected_at + self.TTL_S)
            await until(lambda: lease_ends_ms() > first_end_ms)

        async with (
            busy_application(),
            AsyncClient(names, LIMIT_S) as client,
            client.lock("report", self.TTL_S) as lock,
        ):
            await client.queue("mail").enqueue("ada")
            async for message in client.queue("mail").consume(self.TTL_S, wait_s=0):
                async with message:
                    await fail_over(lock)
                    self.assertEqual((lock.held, message.lost), (True, False))
        self.assertEqual(observed.size().messages, 0)
