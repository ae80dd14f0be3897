"""Real nodes whose disk is full: what is refused, what goes on, and that it ends by itself.

Of three: the leader's disk is filled; it hands over, clients notice nothing but a pause; it goes on
voting; with room again it catches up, the same process. Alone: DISK_FULL, and reads go on.
"""

import os
import time
from collections.abc import Callable

from raftnet.client import Client
from raftnet.errors import ErrorCode, NoAnswerError, RefusedError
from tests.cluster.endurance.passing import CALL_S, Load, Passing
from tests.cluster.endurance.smalldisk import SmallDisk
from tests.support import launch
from tools.processes import HOST, LocalCluster, NodeProcess, free_ports, wait_until

ARGUMENTS = ["--snapshot-after", "256K", "--keep-log", "64K"]
_LIMIT_S = 60.0
_REFUSED_S = 0.5            # time limit of a client that is refused
_COMMAND_S = 3.0            # the same for mqclient, which must get an answer in that time
_MESSAGE = b"f" * 10_000    # longer than what is left of a block
_MORE = 1_000               # messages that must pass after each step
_ROUND = 100


class FullDiskFailure(Exception):
    """Something does not hold."""


class FullDiskRun:
    """Raises FullDiskFailure, RaftnetError, AssertionError."""

    def __init__(self, say: Callable[[str], None] = lambda text: None):
        self._say = say

    # --- of three

    def of_three(self) -> None:
        """The leader's disk is full, and later has room again."""
        with SmallDisk() as disk, LocalCluster(founders=False, arguments=ARGUMENTS) as cluster:
            try:
                self._of_three(cluster, disk)
            except BaseException:
                cluster.keep()
                raise

    def _of_three(self, cluster: LocalCluster, disk: SmallDisk) -> None:
        addresses = [f"{HOST}:{port}" for port in free_ports(3)]
        for address in addresses:
            cluster.add(address, [address, "--cluster", ",".join(addresses)])
        full = cluster.nodes[0]
        _set_data(full, os.path.join(disk.directory, "data"))
        cluster.start()
        with Client(addresses, CALL_S) as client:
            if cluster.leader() is not full:
                client.transfer(full.address)
            pid, boot = full.pid, full.wait_ready().boot
            with Load([Passing("meanwhile", addresses, round_=_ROUND)]) as load:
                load.wait_more(_MORE, _LIMIT_S)
                began = time.monotonic()

                def has_handed_over() -> bool:
                    disk.fill()     # the node frees space whenever it replaces a file
                    return ("the disk is full" in full.log_text()
                            and cluster.find_leader() not in (None, full))
                wait_until(has_handed_over, _LIMIT_S, f"{full.address} says that its disk is full, "
                           f"and another node leads; the logs: {cluster.directory}")
                load.wait_passed(load.passed + _MORE, _LIMIT_S, disk.fill)
                self._say(f"the leader's disk is full: another leads, and {_MORE} messages have "
                          f"passed, after {time.monotonic() - began:.2f} s")
                if not full.running:
                    raise FullDiskFailure(f"{full.address} ended: {full.last_line()}")
            # Its process would have to write to follow the load; the votes come first.
            self._votes(cluster, full)
            disk.free()
            with Load([Passing("afterwards", addresses, round_=_ROUND)]) as load:
                load.wait_more(_MORE, _LIMIT_S)
            cluster.wait_settled()
        if full.pid != pid or full.wait_ready().boot != boot:
            raise FullDiskFailure(f"{full.address} was restarted")
        self._say("with room again it is as far as the others, without a restart")

    def _votes(self, cluster: LocalCluster, full: NodeProcess) -> None:
        """The leader dies: the third node needs this one's vote."""
        leader = cluster.leader()
        third = next(node for node in cluster.nodes if node not in (leader, full))
        last_index = leader.wait_ready().last_index
        wait_until(lambda: third.wait_ready().last_index >= last_index, _LIMIT_S,
                   f"{third.address} has the whole log")
        leader.kill()
        began = time.monotonic()
        wait_until(lambda: third.wait_ready().role == "leader", _LIMIT_S,
                   f"{third.address} is elected by the node with the full disk; the logs: "
                   f"{cluster.directory}")
        self._say(f"the leader dies: the third node is elected after "
                  f"{time.monotonic() - began:.2f} s, by the one with the full disk")
        leader.start().wait_ready()

    # --- alone

    def alone(self) -> None:
        """A lone node: DISK_FULL, reads, and room again."""
        with SmallDisk() as disk, LocalCluster(1, arguments=ARGUMENTS) as cluster:
            try:
                self._alone(cluster, disk)
            except BaseException:
                cluster.keep()
                raise

    def _alone(self, cluster: LocalCluster, disk: SmallDisk) -> None:
        node = cluster.nodes[0]
        _set_data(node, os.path.join(disk.directory, "data"))
        cluster.start()
        pid = node.pid
        with Client(cluster.addresses, CALL_S) as client:
            first = client.queue("first").enqueue(b"first")
            disk.fill()
            self._fill_up(cluster)
            # What was small enough may have found room still.
            wait_until(lambda: _refusal(cluster) == ErrorCode.DISK_FULL, _LIMIT_S,
                       "a lone node with a full disk says so")
            found = client.queue("first").peek()
            if [message.id for message in found] != [first]:
                raise FullDiskFailure(f"reads: {found}")
            said = launch.mqclient(cluster.addresses, "--timeout", _COMMAND_S, "enqueue", "x")
            if "disk is full" not in said.stderr or said.returncode == 0:
                raise FullDiskFailure(f"mqclient says: {said}")
            self._say(f"alone, and full: reads go on, and mqclient says: {said.stderr.strip()}")
            disk.free()
            began = time.monotonic()
            last = client.queue("first").enqueue(b"last")
            self._say(f"room again: an enqueue is answered after {time.monotonic() - began:.2f} s")
            found = client.queue("first").peek(10)
            if [message.id for message in found] != [first, last] or node.pid != pid:
                raise FullDiskFailure(f"afterwards: {found}")

    def _fill_up(self, cluster: LocalCluster) -> None:
        """The node has noticed: what it was asked when it was full waits for room, and its outcome
        is not known before."""
        node = cluster.nodes[0]

        def noticed() -> bool:
            _refusal(cluster)
            return "the disk is full" in node.log_text()
        wait_until(noticed, _LIMIT_S, f"{node.address} notices that its disk is full")


def _refusal(cluster: LocalCluster) -> int:
    """The code with which an enqueue is refused."""
    with Client(cluster.addresses, _REFUSED_S) as client:
        try:
            client.queue("refused").enqueue(_MESSAGE)
        except RefusedError as error:
            return error.code
        except NoAnswerError:
            return 0
    return 0


def _set_data(node: NodeProcess, directory: str) -> None:
    node.arguments[node.arguments.index("--data") + 1] = directory
