"""The base class of load threads: stopping, and keeping the error."""

import threading
import unittest

from tests.support.load import LoadThread

WAIT_S = 30.0


class Waiting(LoadThread):
    def work(self):
        assert self._stop_event.wait(WAIT_S), "the thread was not stopped"


class Failing(LoadThread):
    def work(self):
        raise SystemExit("broken")  # not an Exception, and a plain thread ignores it


class LoadThreadTest(unittest.TestCase):
    def test_end_stops_the_thread(self):
        thread = Waiting("waiting")
        thread.start()
        thread.end()
        self.assertFalse(thread.is_alive())
        self.assertIsNone(thread.error)

    def test_an_error_is_kept_and_stops_the_other_threads(self):
        stop = threading.Event()
        waiting, failing = Waiting("waiting", stop), Failing("failing", stop)
        waiting.start()
        failing.start()
        waiting.join()
        failing.join()
        self.assertIsInstance(failing.error, SystemExit)
        self.assertIsNone(waiting.error)
