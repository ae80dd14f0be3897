"""The project's programs as processes, without starting Python and importing everything anew.

That takes a quarter of a second of processor time, and the tests start hundreds of processes. A
fork of the process of the tests has the modules already: it runs the same program with the same
arguments, environment and files. It has its own process id and is signalled, killed and waited for
like any other. A module of tests asks for it:

    setUpModule = forks.instead_of_starts

Tests of a program's start and end, of its memory, and of what others see of its command line do
not, or use `forks.none()`. A program is also started where other threads run, as a fork would
inherit their locks, and everywhere with RAFTNET_TESTS_FORK=0 in the environment.
"""

import contextlib
import gc
import importlib
import os
import runpy
import signal
import subprocess
import sys
import threading
import traceback
import unittest
import warnings
from collections.abc import Callable, Mapping, Sequence
from typing import TextIO
from unittest import mock

VARIABLE = "RAFTNET_TESTS_FORK"  # "0": no forks
_PROGRAMS = ("raftnet.server.command", "raftnet.cli.commandline", "raftnet.web.command")


def instead_of_starts() -> None:
    """For setUpModule: whatever starts a program of the project in these tests makes a fork."""
    if sys.platform == "linux":
        for name in _PROGRAMS:  # or each fork would import them, when a file runs alone
            importlib.import_module(name)
        unittest.enterModuleContext(mock.patch.object(subprocess, "Popen", _Popen))


def none() -> contextlib.AbstractContextManager:
    """Within it, programs are started by their command lines all the same."""
    return mock.patch.dict(os.environ, {VARIABLE: "0"})


class _Popen(subprocess.Popen):
    """`preexec_fn` is called in the new process, which has its files and folder already."""

    def __init__(self, args: Sequence[str], *rest, **options):
        if not rest and _can_fork(args):
            prepare: Callable[[], None] | None = options.get("preexec_fn")
            environment: Mapping[str, str] | None = options.get("env")
            kept = sorted(options.get("pass_fds", ()))

            def go_on() -> None:
                _run(args[1:], prepare, environment, kept)

            options["preexec_fn"] = go_on
        super().__init__(args, *rest, **options)


def _can_fork(command: Sequence[str]) -> bool:
    return (
        not isinstance(command, str)
        and len(command) > 1
        and command[0] == sys.executable
        and (command[1] in ("-c", "-m") or command[1].endswith(".py"))
        and threading.active_count() == 1
        and os.environ.get(VARIABLE) != "0"
    )


def _run(
    words: Sequence[str],
    prepare: Callable[[], None] | None,
    environment: Mapping[str, str] | None,
    kept: Sequence[int],
) -> None:
    """What Python does with that command line, to the end of the process."""
    status = 1
    try:
        if prepare is not None:
            prepare()
        _forget(environment, kept)
        _execute(*words)
        status = 0
    except SystemExit as end:
        if isinstance(end.code, str):
            print(end.code, file=sys.stderr)
        else:
            status = end.code or 0
    finally:
        if sys.exc_info()[0] is not None:
            traceback.print_exc()
        sys.stdout.flush()
        os._exit(status)


def _forget(environment: Mapping[str, str] | None, kept: Sequence[int]) -> None:
    """What a new process would not have."""
    begin = 3
    for descriptor in kept:
        os.closerange(begin, descriptor)
        begin = descriptor + 1
    os.closerange(begin, os.sysconf("SC_OPEN_MAX"))
    if tracker := sys.modules.get("multiprocessing.resource_tracker"):
        tracker._resource_tracker.__init__()  # its pipe has just been closed
    gc.freeze()  # what the tests hold is never looked at
    gc.enable()
    warnings.simplefilter("ignore")
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them from its start on
        signal.signal(number, signal.SIG_IGN)
    sys.stdin, sys.stdout, sys.stderr = _stream(0, "r"), _stream(1, "w"), _stream(2, "w")
    sys.stderr.reconfigure(errors="backslashreplace", line_buffering=True)
    if environment is not None:
        os.environ.clear()
        os.environ.update(environment)


def _stream(descriptor: int, mode: str) -> TextIO:
    return open(descriptor, mode, encoding="utf-8", closefd=False)


def _execute(program: str, *arguments: str) -> None:
    if program in ("-c", "-m"):
        what, *arguments = arguments
        sys.argv = [program, *arguments]
        sys.path[0] = os.getcwd()
        if program == "-m":
            runpy.run_module(what, run_name="__main__", alter_sys=True)
        else:
            exec(what, {"__name__": "__main__"})  # noqa: S102  # as Python itself does
    else:
        sys.argv = [program, *arguments]
        sys.path[0] = os.path.dirname(os.path.realpath(program))
        runpy.run_path(program, run_name="__main__")
