"""No load ends a node or takes it far above its memory limit (memoryloads.py has the loads).

    python3 -m tests.cluster.endurance.long_memory [--no-ulimit] [--level SECONDS] [LOAD...]

Each load runs on a node under `ulimit -v` of 256 MiB, or with `--memory 128M` instead. Then the
node must take a snapshot, restart, and let an operator empty it. The load "outage" has three nodes
whose jobs all fail for a while. Linux only.
"""

import argparse
import contextlib
import os
import resource
import sys
import threading
import time
import traceback

from raftnet.client import Client
from raftnet.client.values.statuses import check_status
from raftnet.errors import ErrorCode, RaftnetError, RefusedError
from raftnet.localcluster.shards import form_store
from raftnet.wire import (
    commands,
    kvcommands,
    queuecommands,
    requests,
    schedules,
    tokens,
    topics,
)
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind, encode_frame
from raftnet.wire.memory import decode_memory_reply
from tests.cluster.endurance import memoryloads
from tests.cluster.endurance.measures import peak_bytes
from tests.cluster.endurance.memoryloads import LOADS
from tests.cluster.endurance.talk import Talk, request
from tests.support import launch
from tests.support.steadyleader import STEADY_LEADER
from tools.benchmarks.loads.benchusage import child_peak_bytes, descendants, memory_bytes
from tools.processes import LocalCluster, wait_until

LIMIT = 128 << 20
PEAK_MAX = 1.25
TOGETHER_MAX = 2.25  # of a node and its snapshot process
_SAMPLE_S = 0.05
_FULL_PERCENT = 85  # a load that fills the memory reaches at least this
_WAIT_S = 300.0  # only a guard against hanging
_NOTHING_FOUND = 3  # an exit status
_ENDS = (ErrorCode.FULL, ErrorCode.TOO_LARGE, ErrorCode.SESSION_LIMIT)


class Run:
    """A node, and the ways in which a load asks it."""

    def __init__(self, stack, cluster, other_shards=()):
        self.other_shards = other_shards
        self.node, self._stack = cluster.leader(_WAIT_S), stack
        self.client = stack.enter_context(Client(cluster.endpoint, _WAIT_S))
        self.client.queue().size()  # waits until the cluster has formed; raw requests do not
        self._talk = self._waiting = None
        self._session, self._next = os.urandom(16), 1

    def _ask(self, frames):
        self._talk = self._talk or self._connect(1)
        return self._talk.ask(frames)

    def _connect(self, connections):
        return self._stack.enter_context(contextlib.closing(Talk(self.node.address, connections)))

    def disconnect(self):
        for talk in filter(None, (self._talk, self._waiting)):
            talk.close()
        self._talk = self._waiting = None

    def percent(self):
        use = decode_memory_reply(self._ask([encode_frame(Kind.MEMORY, 1, b"")])[0][2])
        return 100 * use.used / use.limit

    def do(self, *pieces, may_stop=False):
        """Return the results of a request, or raise its refusal. With `may_stop`, commands may
        fail because the request has moved as many messages as it may."""
        while True:
            (answer,) = self._ask([request(*pieces, session=self._session, first=self._next)])
            if answer[0] == Kind.REPLY or requests.decode_error(answer[2])[0] != ErrorCode.BUSY:
                break
        self._next += len(pieces) * (answer[0] == Kind.REPLY)
        return _results(answer, may_stop)

    def pipeline(self, pieces):
        """Send each command in a request of its own, without a session."""
        for answer in self._ask(map(request, pieces)):
            if answer[0] == Kind.REPLY or requests.decode_error(answer[2])[0] != ErrorCode.BUSY:
                _results(answer)

    def crowd(self, pieces, waits=False):
        """Send each command in a session of its own, all at once."""
        frames = [request(piece, session=os.urandom(16)) for piece in pieces]
        if waits:
            self._waiting = self._waiting or self._connect(1)
            last = request(topics.encode_subscriptions(), session=os.urandom(16))
            answers = self._waiting.ask([*frames, last], 1)
        else:
            with contextlib.closing(Talk(self.node.address, min(len(frames), 50))) as talk:
                answers = []
                with contextlib.suppress(RaftnetError, ConnectionError):  # buffer_bytes_max
                    answers = talk.ask(frames)
        for answer in answers:
            _results(answer)


def _results(answer, may_stop=False):
    kind, _, body = answer
    if kind != Kind.REPLY:
        code, _, text = requests.decode_error(body)
        raise RefusedError(code, text)
    reply = requests.decode_reply(body)
    if reply.refusal is not None:
        raise RefusedError(*reply.refusal)
    for status, payload in reply.results or ():
        if status not in (Status.FORBIDDEN, Status.CONFLICT) and not may_stop:
            check_status(status, payload)
    return reply.results


def start(cluster, has_ulimit):
    before = resource.getrlimit(resource.RLIMIT_AS)
    if has_ulimit:
        resource.setrlimit(resource.RLIMIT_AS, (2 * LIMIT, before[1]))  # the nodes inherit it
    try:
        for node in cluster.nodes:
            node.start()
    finally:
        resource.setrlimit(resource.RLIMIT_AS, before)
    return cluster.start(_WAIT_S)


def new_cluster(stack, has_ulimit, nodes=1):
    arguments = [*STEADY_LEADER, *([] if has_ulimit else ["--memory", str(LIMIT)])]
    return start(
        stack.enter_context(LocalCluster(nodes, arguments=arguments, status_s=_WAIT_S)), has_ulimit
    )


def repeat(run, steps, fills, level_s):
    """Run a load until it is refused or has levelled off, and return how it ended."""
    began_s = grown_s = time.monotonic()
    highest = 0
    try:
        for _ in steps:
            now_s, percent = time.monotonic(), run.percent()
            if percent >= highest + 1:
                highest, grown_s = percent, now_s
            if now_s > grown_s + level_s and (highest >= _FULL_PERCENT or not fills):
                return "levelled off"
            assert now_s < began_s + _WAIT_S, f"the load has only reached {highest:.0f} %"
    except RefusedError as error:
        if error.code not in _ENDS:
            raise
        return f"refused ({str(error)[:60]})"
    return "refused"


def empty(run):
    """Remove everything, as an operator would."""
    client = run.client
    removals = [
        topics.encode_subscribe(queue.encode(), topic.encode(), False)
        for topic, queue in client.subscriptions()
    ]
    removals += [
        schedules.encode_schedule(schedules.Schedule(one.queue.encode(), one.name.encode()))
        for one in client.schedules()
    ]
    for at in range(0, len(removals), 1_000):
        run.do(*removals[at : at + 1_000])
    while names := [name for name, _ in client.queues_page()[0]]:
        for at in range(0, len(names), 100):
            run.do(
                *[
                    command
                    for name in names[at : at + 100]
                    for command in (
                        queuecommands.encode_purge_with(name, 10_000, True),
                        queuecommands.encode_delete_queue(name),
                    )
                ],
                may_stop=True,
            )
    while keys := client.kv_page(limit=10_000)[1]:
        run.do(*[kvcommands.encode_kv_delete(key) for key, _, _ in keys])
    for token in client.tokens():
        run.do(tokens.encode_token_delete(token.name))
    assert (client.queues(), client.schedules(), client.tokens()) == ([], [], [])
    sessions = next(each.used for each in client.statistics().limits if each.name == "sessions_max")
    if sessions < 1_000:  # a crowd of them stays for ten minutes
        wait_until(lambda: run.percent() < 80, _WAIT_S, "memory is no longer full")


def operate(cluster):
    """Use the commands that must work in any overload, each as a new client."""
    for words in (
        ["cancel", "-q", "none", "1"],
        ["purge", "-q", "none"],
        ["delete", "-q", "none"],
        ["unsubscribe", "-q", "none", "none/t"],
        ["unschedule", "-q", "none", "s"],
        ["why"],
        ["backup", os.path.join(cluster.directory, "backup")],
    ):
        done = launch.mqclient(cluster.addresses, "--timeout", f"{_WAIT_S}", *words)
        has_answered = done.returncode == 1 and done.stdout and words[0] in ("cancel", "why")
        assert done.returncode in (0, _NOTHING_FOUND) or has_answered, (words, done.stderr)


def peak_of(cluster):
    for node in cluster.nodes:
        assert node.running, node.last_line()
    return max(peak_bytes(node.pid) for node in cluster.nodes) / LIMIT


def run_load(stack, name, has_ulimit, level_s):
    load = LOADS[name]
    cluster, *others = [new_cluster(stack, has_ulimit) for _ in range(load.shards)]
    if others:
        form_store([cluster, *others])
    run = Run(stack, cluster, others)
    try:
        ending = repeat(run, load.steps(run), load.fills, level_s)
    finally:
        peak = peak_of(cluster)
    assert peak >= _FULL_PERCENT / 100 or not load.fills or "this size" in ending, (peak, ending)
    operate(cluster)
    assert run.client.snapshot(run.node.address)
    peak = peak_of(cluster)
    run.disconnect()
    cluster.kill()
    start(cluster, has_ulimit)
    if not others:
        empty(run)
    else:
        for queue, _ in run.client.queues():
            run.client.queue(queue).purge()
    return ending, max(peak, peak_of(cluster))


def outage(stack, has_ulimit, level_s):
    """Three nodes hold a backlog at 85 % of their limit. All jobs fail, and later succeed."""
    cluster = new_cluster(stack, has_ulimit, 3)
    run, body = Run(stack, cluster), bytes(100)
    queue, dead = run.client.queue("jobs"), run.client.queue("jobs.dead")
    queue.configure(delivery_limit=2)
    memoryloads.backlog(run, 85, commands.encode_enqueue(b"jobs", [body] * 5_000))
    expected, done = set(range(1, queue.size()[0] + 1)), set()

    def fail():
        while True:
            if receipts := memoryloads.lease(run, most=1_000):
                run.do(queuecommands.encode_nack(receipts, 0, b"ConnectionRefusedError: smtp"))
            yield

    def succeed():
        while (found := queue.describe()).ready + found.leased + found.delayed:
            if receipts := memoryloads.lease(run):
                assert not any(run.do(queuecommands.encode_ack(receipts))[0][1][4:])
                done.update(message_id for message_id, _ in receipts)

    repeat(run, fail(), True, level_s)
    letters, held_back = dead.size()[0], queue.size()[0]
    assert letters and held_back and letters + held_back == len(expected), (letters, held_back)
    succeed()
    assert dead.redrive() == letters
    succeed()
    assert done == expected, f"{len(expected - done)} jobs were not completed"
    cluster.wait_settled(_WAIT_S)  # which compares the digests
    return f"{letters:,} dead letters, {held_back:,} held back, all completed", peak_of(cluster)


@contextlib.contextmanager
def sampling():
    """Yield a list with the memory of each node that has a child, including that child's."""
    samples, ended = [], threading.Event()

    def sample():
        while not ended.wait(_SAMPLE_S):
            samples.extend(
                (memory_bytes(pid) + child) / LIMIT
                for pid in descendants(os.getpid())
                if (child := child_peak_bytes(pid))
            )

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield samples
    finally:
        ended.set()
        thread.join()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--no-ulimit", action="store_true", help="use --memory instead")
    parser.add_argument(
        "--level",
        type=float,
        default=15,
        metavar="SECONDS",
        help="a load has levelled off after so long without growing by 1 %%",
    )
    parser.add_argument("loads", nargs="*", metavar="LOAD", help="default: all")
    arguments = parser.parse_args()
    failures = 0
    for name in arguments.loads or [*LOADS, "outage"]:
        began_s, has_ulimit = time.monotonic(), not arguments.no_ulimit
        try:
            with sampling() as samples, contextlib.ExitStack() as stack:
                ending, peak = (
                    outage(stack, has_ulimit, arguments.level)
                    if name == "outage"
                    else run_load(stack, name, has_ulimit, arguments.level)
                )
            together = max([peak, *samples])
            print(
                f"{name}: {ending}; peak {peak:.2f} of the limit, {together:.2f} with a child; "
                f"{time.monotonic() - began_s:.0f} s",
                flush=True,
            )
            assert peak <= PEAK_MAX, f"the peak is above {PEAK_MAX}"
            assert together <= TOGETHER_MAX, f"the peak with a child is above {TOGETHER_MAX}"
        except AssertionError, RaftnetError, OSError:
            failures += 1
            print(f"{name} FAILED: {traceback.format_exc()}", flush=True)
    return failures > 0


if __name__ == "__main__":
    sys.exit(main())
