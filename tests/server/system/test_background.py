"""The thread beside the loop."""

import threading
import unittest

from raftnet.node.ports import Task
from raftnet.server.system.background import BackgroundThread

LIMIT_S = 30.0


class TestBackground(unittest.TestCase):
    """One after the other; a wake-up after each."""

    def setUp(self) -> None:
        self.woken = threading.Semaphore(0)
        self.background = BackgroundThread(self.woken.release)
        self.addCleanup(self.background.close)

    def wait(self, task: Task) -> None:
        """Until it is done."""
        while not task.done:
            self.assertTrue(self.woken.acquire(timeout=LIMIT_S))

    def test_in_order_and_elsewhere(self) -> None:
        done: list[tuple[int, int]] = []
        tasks = [
            self.background.run(lambda number=number: done.append((number, threading.get_ident())))
            for number in range(10)
        ]
        self.wait(tasks[-1])
        self.assertTrue(all(task.done and task.error is None for task in tasks))
        self.assertEqual([number for number, _ in done], list(range(10)))
        self.assertNotIn(threading.get_ident(), {thread for _, thread in done})

    def test_an_error_is_kept_and_the_next_one_is_done(self) -> None:
        def fail() -> None:
            raise AssertionError("a bug")

        first, second = self.background.run(fail), self.background.run(int)
        self.wait(second)
        self.assertIsInstance(first.error, AssertionError)
        self.assertIsNone(second.error)


if __name__ == "__main__":
    unittest.main()
