"""The commits and connections that results cost, and waits in an outage, on one real node.

python -m unittest tests.celery.long_roundtrips
"""

import contextlib
import os
import socket
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from celery import chain, chord, exceptions, group, states
from celery.app.task import Context
from kombu.exceptions import OperationalError

from raftnet.celery import failures, results, taskstates
from raftnet.client import Client
from tests.celery import shop
from tests.celery.project import LIMIT_S, Project, url_of
from tests.celery.shop import add, echo, fail, note
from tests.support.steadyleader import STEADY_LEADER
from tools.processes import LocalCluster, wait_until

THREADS = 4


def setUpModule():
    global client, cluster, project
    cluster = unittest.enterModuleContext(LocalCluster(1, arguments=STEADY_LEADER)).start()
    client = unittest.enterModuleContext(Client(cluster.endpoint))
    project = unittest.enterModuleContext(Project(url_of(cluster), task_track_started=True))
    project.start_worker()
    add.delay(1, 1).get(LIMIT_S)


def key_of(task_id):
    return f"celery/task-meta/{task_id}".encode()


def commits_of(task_id):
    """Count the log's entries that name a task's key, whether or not their conditions were met."""
    return sum(key_of(task_id) in entry.payload for entry in client.log())


def watches_on_node():
    return next(limit.used for limit in client.statistics().limits if limit.name == "watches_max")


class ShopCase(unittest.TestCase):
    def setUp(self):
        project.app.set_current()
        self.backend = project.app.backend
        self.name = self._testMethodName


class Commits(ShopCase):
    def store_as_another_program(self, task_id, state):
        meta = {"status": state, "result": None, "task_id": task_id}
        client.kv_put(key_of(task_id), self.backend.encode(meta))

    def test_each_state_of_a_task_takes_one(self):
        result = shop.progress.delay(None)
        result.get(LIMIT_S)
        self.assertEqual(commits_of(result.id), len(["STARTED", "PROGRESS", "SUCCESS"]))

    def test_each_state_of_a_retried_task_takes_one(self):
        """The retry is stored before the next run begins only if that waits for the process."""
        project.start_worker("--pool", "solo", queues="other")
        result = shop.third_time_lucky.apply_async(queue="other")
        result.get(LIMIT_S)
        self.assertEqual(commits_of(result.id), len(["STARTED", "RETRY"] * 3))

    def test_a_run_that_follows_one_in_another_process_takes_one(self):
        for request in (Context(retries=1), Context(delivery_info={"redelivered": True})):
            task_id = f"{self.name}.{request.retries}"
            self.store_as_another_program(task_id, states.STARTED)
            self.backend.store_result(task_id, None, states.STARTED, request=request)
            self.assertEqual(commits_of(task_id), 2)

    def test_if_producers_store_a_state_only_the_first_task_takes_another(self):
        self.backend.mark_as_done(f"{self.name}.new", None)
        task_ids = [f"{self.name}.{number}" for number in range(3)]
        for task_id in task_ids:
            self.store_as_another_program(task_id, "SENT")
            self.backend.mark_as_done(task_id, None)
        self.assertEqual([commits_of(task_id) for task_id in task_ids], [3, 2, 2])

    def test_threads_share_the_versions(self):
        for _ in range(3):
            with ThreadPoolExecutor(1) as thread:
                thread.submit(lambda: project.app.backend.mark_as_started(self.name)).result()
        self.assertEqual(commits_of(self.name), 3)

    def test_a_success_of_another_program_is_never_replaced(self):
        self.backend.mark_as_started(self.name)
        self.store_as_another_program(self.name, states.SUCCESS)
        for request in (None, None, Context(retries=1)):
            self.backend.store_result(self.name, None, "PROGRESS", request=request)
            self.assertEqual(
                self.backend.get_task_meta(self.name, cache=False)["status"], states.SUCCESS
            )

    def test_any_other_change_is_replaced(self):
        self.backend.mark_as_started(self.name)
        self.store_as_another_program(self.name, states.RETRY)
        self.backend.store_result(self.name, None, "FIRST")
        self.assertEqual(self.backend.get_state(self.name), "FIRST")
        self.backend.forget(self.name)
        self.backend.store_result(self.name, None, "SECOND")
        self.assertEqual(self.backend.get_state(self.name), "SECOND")

    def test_only_the_latest_running_tasks_are_remembered(self):
        versions = self.backend._states._versions
        versions.clear()
        with mock.patch.object(taskstates, "_VERSIONS_KEPT", 2):
            for task_id in ("a", "b", "a", "c"):
                self.backend.mark_as_started(task_id)
        self.assertEqual(list(versions), [key_of("a"), key_of("c")])
        self.backend.mark_as_done("a", None)
        self.backend.mark_as_retry("c", ValueError())
        self.assertEqual(list(versions), [])


class Connections(ShopCase):
    @contextlib.contextmanager
    def assert_opens_none(self):
        addresses = []
        connect = socket.socket.connect

        def note_and_connect(new_socket, address):
            addresses.append(address)
            connect(new_socket, address)

        with mock.patch.object(socket.socket, "connect", note_and_connect):
            yield
        self.assertEqual(addresses, [])

    def assert_opens_none_again(self, wait):
        wait()
        with self.assert_opens_none():
            wait()
            wait()
        wait_until(lambda: not watches_on_node(), LIMIT_S, "no watch is left")

    def get_after_a_tick(self, signature):
        """Wait for tasks of `note`, which end only after the wait's first tick."""
        (project.folder / self.name).unlink(missing_ok=True)
        signature.delay().get(LIMIT_S, on_interval=lambda *_: project.open_gate(self.name))

    def test_a_quick_task(self):
        self.assert_opens_none_again(lambda: add.delay(1, 2).get(LIMIT_S))

    def test_a_slow_task_and_a_slow_chain(self):
        self.assert_opens_none_again(lambda: self.get_after_a_tick(note.s("slow", self.name)))
        self.assert_opens_none_again(
            lambda: self.get_after_a_tick(note.s("slow", self.name) | echo.s())
        )

    def test_a_group(self):
        self.assert_opens_none_again(
            lambda: self.get_after_a_tick(group(note.s("slow", self.name), echo.s(1)))
        )

    def test_a_task_that_never_starts(self):
        def time_out():
            with self.assertRaises(exceptions.TimeoutError):
                add.apply_async((1, 2), queue="mail").get(1.5 * results.TICK_S)

        self.assert_opens_none_again(time_out)

    def test_several_threads(self):
        all_watch = threading.Barrier(THREADS, timeout=LIMIT_S)

        def wait(_number):
            list(
                project.app.backend.get_many(
                    [self.name], max_iterations=2, on_interval=all_watch.wait
                )
            )

        with ThreadPoolExecutor(THREADS) as threads:
            self.assert_opens_none_again(lambda: list(threads.map(wait, range(THREADS))))

    def test_an_error_that_is_kept_leaves_no_watch(self):
        try:
            project.app.AsyncResult(self.name).get(LIMIT_S, on_interval=lambda: 1 / 0)
        except ZeroDivisionError:
            wait_until(lambda: not watches_on_node(), LIMIT_S, "no watch is left")

    def test_a_fork_leaves_its_parents_wait_alone(self):
        task_ids = [f"{self.name}.{number}" for number in range(3)]
        self.backend.mark_as_done(task_ids[0], 0)
        ready = self.backend.get_many(task_ids, LIMIT_S)
        next(ready)
        self.backend.mark_as_done(task_ids[1], 1)
        next(ready)  # from the watch
        self.backend.get_state(self.name)  # connects for the requests beside the watch
        pid = os.fork()
        if not pid:
            status = 1
            try:
                ready.close()
                status = group(add.s(1, 2), add.s(3, 4)).delay().get(LIMIT_S) != [3, 7]
            finally:
                os._exit(status)
        self.assertEqual(os.waitpid(pid, 0)[1], 0)
        with self.assert_opens_none():
            self.backend.mark_as_done(task_ids[2], 2)
            self.assertEqual(next(ready)[0], task_ids[2])


class Shards(unittest.TestCase):
    def test_a_move_during_a_wait_and_between_two_states(self):
        first, second = (self.enterContext(LocalCluster(1)).start() for _ in range(2))
        sharded = self.enterContext(Project(url_of(first)))
        sharded.run_raftnet(first, "shards", "add", second.addresses[0])
        backend = sharded.app.backend
        backend.mark_as_started("moved")

        def move_and_finish():
            """Celery calls this once, at the wait's first tick."""
            sharded.run_raftnet(first, "shards", "move", "celery", "--to", "2")
            backend.mark_as_done("moved", 42)

        result = sharded.app.AsyncResult("moved")
        self.assertEqual(result.get(LIMIT_S, on_interval=move_and_finish), 42)
        backend.mark_as_started("moved")
        self.assertEqual(sharded.app.AsyncResult("moved").get(LIMIT_S), 42)


class Outages(unittest.TestCase):
    """The node is suspended before each wait begins."""

    def setUp(self):
        self.project = self.enterContext(
            Project(url_of(cluster), broker_transport_options={"timeout_s": 1})
        )
        self.enterContext(mock.patch.object(failures.log, "warning"))
        self.node = cluster.nodes[0]
        self.addCleanup(self.node.resume)

    def waits(self):
        """Start a canvas of each kind, and return its wait with the value that it must return."""

        def steps():
            return chain(add.s(1, 2), add.s(3), add.s(4))

        return {
            "chain": (steps().delay().get, 10),
            "wait": (steps().delay().wait, 10),
            "chord": (chord([add.s(1, 2), add.s(3, 4)], echo.s()).delay().get, [3, 7]),
            "group": (group(steps(), steps()).delay().get, [10, 10]),
            "join": (group(steps(), steps()).delay().join, [10, 10]),
        }

    def test_a_wait_outlasts_an_outage(self):
        waits = self.waits()
        failed = chain(fail.s(), echo.s()).delay()
        waiting_threads = set()
        pause_after = failures.pause_after

        def note_and_pause(*arguments):
            waiting_threads.add(threading.current_thread())
            pause_after(*arguments)

        self.node.suspend()
        with (
            mock.patch.object(failures, "pause_after", note_and_pause),
            ThreadPoolExecutor(len(waits) + 1) as threads,
        ):
            futures = {name: threads.submit(wait, LIMIT_S) for name, (wait, _) in waits.items()}
            failure = threads.submit(failed.get, LIMIT_S)
            everything = [*futures.values(), failure]
            wait_until(
                lambda: (
                    len(waiting_threads) == len(everything)
                    or any(future.done() for future in everything)
                ),
                LIMIT_S,
                "all reads fail",
            )
            self.node.resume()
        self.assertEqual(
            {name: future.result() for name, future in futures.items()},
            {name: value for name, (_, value) in waits.items()},
        )
        self.assertIsInstance(failure.exception(), ValueError)

    def test_a_wait_ends_at_its_own_timeout_but_a_state_raises(self):
        waits = self.waits()
        self.node.suspend()
        timeout_s = 1.5
        began = time.monotonic()

        def time_out(wait):
            with self.assertRaises(exceptions.TimeoutError):
                wait(timeout_s)
            self.assertGreaterEqual(time.monotonic() - began, timeout_s)

        with ThreadPoolExecutor(len(waits)) as threads:
            timeouts = threads.map(time_out, [wait for wait, _ in waits.values()])
            with self.assertRaisesRegex(OperationalError, "cannot read a result"):
                self.project.app.AsyncResult("any").ready()
            list(timeouts)


if __name__ == "__main__":
    unittest.main()
