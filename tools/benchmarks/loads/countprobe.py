"""The part of count.py that runs inside a measured process: a node or a client of any checkout.

    countprobe.py SOCKET MODE CHECKOUT node ARGUMENTS-OF-NODE.PY...
    countprobe.py SOCKET MODE CHECKOUT client ADDRESS,ADDRESS,...

It imports nothing of this checkout, and relies on node.py, raftnet.client and the standard library
only. It obeys count.py over the abstract Unix socket SOCKET. MODE is one of `calls` (count Python
calls), `bytecodes` (count the interpreter's instructions) and `steps` (count neither, for strace
and for CPU time).

A node runs freely until the first `step`. From then on its event loop waits for a `step` before
each turn, and its clock moves only by what that says. So what one turn finds, and which timers are
due, never depends on how fast this machine is.
"""

import ctypes
import json
import os
import queue
import runpy
import select
import selectors
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from types import CodeType, FrameType
from typing import Any

CONTROL_FD = 900  # of the socket to count.py: strace's lines with it are not counted
_COMMAND_BYTES = 200  # small: memory for more would be mapped anew each time
_MESSAGE = b"m" * 100  # what a client enqueues and puts
_OWN_FILE = __file__
_PR_SET_PDEATHSIG, _PR_SET_PTRACER = 1, 0x59616D61


class Calls:
    """Counts the calls of Python functions in all threads, and the files that they are in."""

    def __init__(self) -> None:
        self._counts: dict[int, int] = {}  # by the id of the function's code
        self._codes: dict[int, CodeType] = {}  # these, kept alive so that no id is used again

    def start(self) -> None:
        """Count from here on."""
        threading.setprofile(self._hook)
        sys.setprofile(self._hook)

    def _hook(self, frame: FrameType, event: str, _: Any) -> None:
        if event == "call":
            code = frame.f_code
            key = id(code)
            if key in self._counts:
                self._counts[key] += 1
            else:
                self._codes[key] = code
                self._counts[key] = 1

    def forget(self) -> None:
        """Count from zero."""
        self._counts = {}

    def take(self, checkout: str) -> tuple[int, dict[str, int]]:
        """How many since `forget`, and how many in each place."""
        total, places = 0, dict[str, int]()
        for key, count in list(self._counts.items()):
            name = self._codes[key].co_filename
            if name != _OWN_FILE:
                total += count
                place = self.place(self._codes[key], checkout)
                if place:
                    places[place] = places.get(place, 0) + count
        return total, places

    def place(self, code: CodeType, checkout: str) -> str:
        """Under which name that function is counted: its file's, if that is the checkout's."""
        name = code.co_filename
        return name[len(checkout) + 1 :] if name.startswith(checkout + os.sep) else ""


class Bytecodes(Calls):
    """Counts the instructions that the interpreter carries out in all threads, by function."""

    def start(self) -> None:
        threading.settrace(self._trace)
        sys.settrace(self._trace)

    def _trace(self, frame: FrameType, event: str, _: Any) -> Callable | None:
        """A function is entered."""
        code = frame.f_code
        if code.co_filename == _OWN_FILE:
            return None
        frame.f_trace_opcodes, frame.f_trace_lines = True, False
        key = id(code)
        self._codes[key] = code

        def count(frame: FrameType, event: str, _: Any) -> Callable:
            if event == "opcode":
                counts = self._counts
                counts[key] = counts.get(key, 0) + 1
            return count

        return count

    def place(self, code: CodeType, checkout: str) -> str:
        name = super().place(code, checkout) or os.path.basename(code.co_filename)
        return f"{name} {code.co_qualname}"


class Steps:
    """Stands between a node and its selector and clock."""

    def __init__(self, control: socket.socket, calls: Calls | None, checkout: str) -> None:
        self._control = control
        self._calls = calls
        self._checkout = checkout
        self._select = selectors.DefaultSelector.select
        self._monotonic = time.monotonic
        self._filenos: dict[Any, int] = {}  # of selectors: asking them would be counted
        self._stepping = False
        self._now = 0.0  # the node's clock while it steps
        self._ahead = 0.0  # of the real one, while it runs freely
        self._owes_answer = False  # a turn that a `step` began is under way
        self._turns = 0
        self._turn_began_s = 0.0  # in CPU time of the main thread, as the next
        self._turns_s = 0.0  # of all turns since the last counts
        self._others_s = 0.0  # of the other threads, until the last counts

    def install(self) -> None:
        """Before the node's own code is imported."""

        def stepped(selector: Any, timeout: float | None = None) -> list:
            return self.select(selector, timeout)

        selectors.DefaultSelector.select = stepped  # type: ignore[assignment, method-assign]
        time.monotonic = self.clock
        time.monotonic_ns = lambda: int(self.clock() * 1e9)
        clock = self.clock

        class SteppedQueue(queue.SimpleQueue):
            """A thread's wait ends by that clock too. Else a slow machine counts more of them."""

            def get(self, block: bool = True, timeout: float | None = None) -> Any:
                deadline = clock() + (timeout or 0.0)
                while True:
                    try:
                        return super().get(block, timeout)
                    except queue.Empty:
                        if not (block and timeout) or clock() >= deadline:
                            raise

        queue.SimpleQueue = SteppedQueue  # type: ignore[assignment, misc]

    def clock(self) -> float:
        """In the place of time.monotonic."""
        return self._now if self._stepping else self._monotonic() + self._ahead

    def select(self, selector: Any, timeout: float | None) -> list:
        """In the place of the selector's: one call is one turn of the event loop."""
        deadline = None if timeout is None else self.clock() + max(0.0, timeout)
        if self._owes_answer:
            self._turns_s += time.thread_time() - self._turn_began_s
            self._answer(True, deadline)
        while not self._is_due(selector, deadline):
            pass
        self._turns += 1
        self._turn_began_s = time.thread_time()
        return self._select(selector, 0)

    def _fileno(self, selector: Any) -> int:
        if selector not in self._filenos:
            self._filenos[selector] = selector.fileno()
        return self._filenos[selector]

    def _is_due(self, selector: Any, deadline: float | None) -> bool:
        """Obey one command, or wait for events where the node runs freely; if a turn is due."""
        poll = select.poll()
        poll.register(CONTROL_FD, select.POLLIN)
        if not self._stepping:
            poll.register(self._fileno(selector), select.POLLIN)
            left_ms = None if deadline is None else max(0.0, deadline - self.clock()) * 1000
            ready = [fd for fd, _ in poll.poll(None if left_ms is None else int(left_ms) + 1)]
            if CONTROL_FD not in ready:
                return True
        command, _, argument = self._control.recv(_COMMAND_BYTES).decode().partition(" ")
        if command == "step":
            if not self._stepping:
                self._now, self._stepping = self.clock(), True
            self._now += float(argument)
            poll.register(self._fileno(selector), select.POLLIN)
            due = bool(poll.poll(0)) or deadline is not None and deadline <= self._now
            if due:
                self._owes_answer = True
            else:
                self._answer(False, deadline)
            return due
        if command == "free":
            self._ahead, self._stepping = self.clock() - self._monotonic(), False
        self._control.send(json.dumps(self._counts()).encode())
        if self._calls is not None:
            self._calls.forget()
        return False

    def _counts(self) -> dict[str, Any]:
        """Since the last time. CPU time is without that of the talk with count.py."""
        turns, self._turns = self._turns, 0
        others_s = time.process_time() - time.thread_time()
        cpu_s = self._turns_s + others_s - self._others_s
        self._turns_s, self._others_s = 0.0, others_s
        count, places = (0, {}) if self._calls is None else self._calls.take(self._checkout)
        return {"turns": turns, "cpu_s": cpu_s, "count": count, "places": places}

    def _answer(self, turned: bool, deadline: float | None) -> None:
        """The node waits again: whether it had a turn, and for how long it would wait."""
        self._owes_answer = False
        left_s = -1.0 if deadline is None else max(0.0, deadline - self._now)
        # Without the json module: its functions would be counted.
        self._control.send(b'{"turned": %d, "left_s": %f}' % (turned, left_s))


def run_node(control: socket.socket, calls: Calls | None, checkout: str) -> None:
    """node.py of that checkout, as if it had been started itself."""
    Steps(control, calls, checkout).install()
    if calls is not None:
        calls.start()
    sys.argv[0] = os.path.join(checkout, "node.py")
    runpy.run_path(sys.argv[0], run_name="__main__")


def run_client(control: socket.socket, calls: Calls | None, checkout: str) -> None:
    """Operations of the blocking Client, `mark NAME COUNT` a command, until the socket ends. Its
    clock stands still, so that no sign of life is due."""
    began = time.monotonic()
    time.monotonic = lambda: began
    time.clock_gettime = lambda clock: began
    if calls is not None:
        calls.start()  # before the library can start a thread
    from raftnet.client import Client  # the checkout's, which leads sys.path

    with Client(sys.argv[1].split(",")) as client:
        jobs = client.queue("count-client")
        operations: dict[str, Callable[[], object]] = {
            "enqueue": lambda: jobs.enqueue(_MESSAGE),
            "dequeue": jobs.dequeue,
            "kv_put": lambda: client.kv_put("count-client", _MESSAGE),
        }
        while command := control.recv(_COMMAND_BYTES).decode():
            _, name, count = command.split()
            operation = operations[name]
            if calls is not None:
                calls.forget()
            began_ns = time.process_time_ns()
            for _ in range(int(count)):
                operation()
            cpu_s = (time.process_time_ns() - began_ns) / 1e9
            made = 0 if calls is None else calls.take(checkout)[0]
            control.send(json.dumps({"count": made, "cpu_s": cpu_s}).encode())


def main() -> None:
    """Say who this is, and become what the arguments say."""
    name, mode, checkout, role = sys.argv[1:5]
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as made:
        made.connect("\0" + name)
        os.dup2(made.fileno(), CONTROL_FD, inheritable=False)
    control = socket.socket(fileno=CONTROL_FD)
    libc = ctypes.CDLL(None)
    libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)  # nobody else ends it then
    if mode == "steps":  # some systems let only a parent trace a process; strace is a sibling
        libc.prctl(_PR_SET_PTRACER, ctypes.c_ulong(-1), 0, 0, 0)
    control.send(str(os.getpid()).encode())
    sys.path[0] = checkout
    del sys.argv[1:5]
    counters: dict[str, type[Calls]] = {"calls": Calls, "bytecodes": Bytecodes}
    calls = counters[mode]() if mode in counters else None
    if role == "node":
        run_node(control, calls, checkout)
    else:
        run_client(control, calls, checkout)


if __name__ == "__main__":
    main()
