"""Loads of locks. Each contender is a thread with its own connection, on raftnet and on etcd."""

import contextlib
import functools
import os
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager

from tools.benchmarks.comparison.etcdlock import EtcdLock
from tools.benchmarks.comparison.etcdpeer import ETCD
from tools.benchmarks.loads.benchusage import descendants
from tools.benchmarks.uses.bench import Bench, expect
from tools.benchmarks.uses.stopwatch import timed

type _Contender = Callable[[], AbstractContextManager[object]]  # holds the lock in a block

_CROWDS = (1, 8, 32, 128)
_HOLD_S = 0.001
_TTL_S = 600
_TURNS_MIN = 128  # of all contenders together
_TURNS_EACH_MIN = 4


def few_contenders(bench: Bench) -> None:
    """Time a lock without contention, and with a little."""
    _raftnet_locks(bench, "lock", _CROWDS[:2])


def beside_etcd(bench: Bench) -> None:
    """Time raftnet's side of `etcd_locks`."""
    _raftnet_locks(bench, "lock beside etcd", _CROWDS)


def _raftnet_locks(bench: Bench, title: str, crowds: tuple[int, ...]) -> None:
    contenders: list[_Contender] = [
        functools.partial(bench.new_client().lock, "shared", ttl_s=_TTL_S)
        for _ in range(max(crowds))
    ]
    for crowd in crowds:
        _time_turns(title, contenders[:crowd], bench.scale, bench.timed)


def etcd_locks(scale: float, stack: contextlib.ExitStack) -> None:
    """Time etcd's lock service, with all contenders connected to the leader."""
    cluster = stack.enter_context(ETCD.start())
    contenders: list[_Contender] = []
    for lease in range(1, max(_CROWDS) + 1):
        lock = EtcdLock(cluster.leader, b"shared", lease, _TTL_S)
        stack.callback(lock.close)
        contenders.append(lock.held)
    timed_on_etcd = functools.partial(timed, nodes=descendants(os.getpid()))
    for crowd in _CROWDS:
        _time_turns("lock beside etcd", contenders[:crowd], scale, timed_on_etcd)


def _time_turns(
    title: str,
    contenders: list[_Contender],
    scale: float,
    time_row: Callable[[str, int], AbstractContextManager[dict[str, float]]],
) -> None:
    """Let each contender take the lock equally often. Time a turn, and the waits for the lock."""
    crowd = len(contenders)
    turns_each = max(1, round(scale * max(_TURNS_EACH_MIN, _TURNS_MIN / crowd)))
    waits_s: list[float] = []
    holders: list[_Contender] = []

    def take_turns(contender: _Contender) -> None:
        for _ in range(turns_each):
            began = time.perf_counter()
            with contender():
                waits_s.append(time.perf_counter() - began)
                holders.append(contender)
                time.sleep(_HOLD_S)
                expect(len(holders), 1)
                holders.clear()

    with (
        time_row(f"{title}: {crowd} contending", turns_each * crowd) as figures,
        ThreadPoolExecutor(crowd) as threads,
    ):
        list(threads.map(take_turns, contenders))
        figures["median_wait_s"] = statistics.median(waits_s)
        figures["longest_wait_s"] = max(waits_s)
