"""The pytest plugin with which long_upstream.py runs Celery's integration tests.

It replaces their time limits and reruns, records each attempt, and refuses connections to any
server that the harness did not start.
"""

import importlib
import signal
import sys
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

from tests.celery import upstreamresults
from tests.celery.upstreamreport import NEED_REDIS, look_up
from tests.celery.upstreamresults import Outcome, Result

# For each of setup, call and teardown, instead of the tests' `timeout` markers. The longest test
# waits for 150 s on any system.
PHASE_LIMIT_S = 200
REPEAT_S = 5  # a subtest catches the failure, and the next subtest may hang too
RERUNS = 2


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--system", choices=("raftnet", "redis"), help="the broker and backend")
    parser.addoption("--results", type=Path, help="the file for the outcomes")
    parser.addoption("--servers", help="HOST:PORT,... of the servers that the tests may use")


def pytest_configure(config: pytest.Config) -> None:
    _allow_only(config.getoption("servers").split(","))
    config.pluginmanager.register(Recorder(config.getoption("results")))
    if config.getoption("system") == "raftnet":
        importlib.import_module("raftnet.celery")


def _allow_only(servers: list[str]) -> None:
    """Refuse connections to other addresses, such as the default ports of Redis and RabbitMQ.
    The worker's forked processes inherit the hook."""

    def check(event: str, arguments: tuple[Any, ...]) -> None:
        if event != "socket.connect":
            return
        address = arguments[1]
        if isinstance(address, tuple):
            address = f"{address[0]}:{address[1]}"
        if address not in servers:
            raise RuntimeError(f"refused to connect to {address}: the harness did not start it")

    sys.addaudithook(check)


def _name(node_id: str) -> str:
    return node_id.removeprefix("t/integration/")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    for item in items:
        if item.get_closest_marker("flaky"):
            item.add_marker(pytest.mark.flaky(reruns=RERUNS, reruns_delay=1), append=False)
        if config.getoption("system") == "raftnet" and look_up(NEED_REDIS, _name(item.nodeid)):
            item.add_marker(pytest.mark.skip(reason="needs Redis as the broker or backend"))


def _limit_phase() -> Generator[None]:
    """Fail a phase that takes too long. pytest-timeout would stop its timer at a test's first
    failure, after which the teardown or a rerun could wait forever."""

    def fail(*_: object) -> None:
        pytest.fail(f"not finished after {PHASE_LIMIT_S} s")

    signal.signal(signal.SIGALRM, fail)
    signal.setitimer(signal.ITIMER_REAL, PHASE_LIMIT_S, REPEAT_S)
    try:
        return (yield)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup() -> Generator[None]:
    return (yield from _limit_phase())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None]:
    return (yield from _limit_phase())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown() -> Generator[None]:
    return (yield from _limit_phase())


class Recorder:
    """Writes one result for each attempt, from the reports of its phases and subtests."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._reports: list[pytest.TestReport] = []

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        for item in session.items:
            result = Result(_name(item.nodeid), Outcome.NOT_RUN, "pytest ended before this test")
            upstreamresults.append(self._path, result)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._reports.append(report)

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        upstreamresults.append(self._path, _result(_name(nodeid), self._reports))
        self._reports.clear()


def _result(test: str, reports: list[pytest.TestReport]) -> Result:
    for report in reports:
        if report.outcome in ("failed", "rerun"):
            return Result(test, Outcome.FAILED, _error(report))
    for report in reports:
        if report.skipped and hasattr(report, "wasxfail"):
            return Result(test, Outcome.XFAILED, report.wasxfail)
        if isinstance(report.longrepr, tuple):  # a skip: its file, line and reason
            return Result(test, Outcome.SKIPPED, report.longrepr[2].removeprefix("Skipped: "))
    return Result(test, Outcome.PASSED)


def _error(report: pytest.TestReport) -> str:
    text = report.longreprtext
    crash = getattr(report.longrepr, "reprcrash", None)
    if crash is not None:
        text = crash.message
    first_line = text.partition("\n")[0]
    return f"{report.when}: {first_line}"
