"""An event loop without I/O and threads, whose clock jumps to the next timer."""

import asyncio
import random


class VirtualLoop(asyncio.BaseEventLoop):
    """A call for the executor runs in the loop, after a seeded delay of a few milliseconds."""

    def __init__(self, seed=0):
        super().__init__()
        self._selector, self._now, self._random = self, 0.0, random.Random(seed)

    def time(self):
        return self._now

    def select(self, timeout):
        assert timeout is not None, "all tasks are blocked for ever"
        self._now += timeout

    def _process_events(self, events):
        pass

    def _write_to_self(self):
        pass

    def run_in_executor(self, executor, function, *args):
        def call():
            try:
                finish, outcome = future.set_result, function(*args)
            except BaseException as error:  # noqa: BLE001  # as an executor does
                finish, outcome = future.set_exception, error
            self.call_later(self._random.random() / 500, lambda: future.done() or finish(outcome))

        future = self.create_future()
        self.call_later(self._random.random() / 500, call)
        return future


def run(coroutine, seed=0):
    with asyncio.Runner(loop_factory=lambda: VirtualLoop(seed)) as runner:
        return runner.run(coroutine)
