"""Makes a data directory out of a backup, or out of the directory of a node that is stopped.

The result is a new cluster of one node, under new ids, so that nothing of the old cluster is ever
taken for it. From a backup it holds what that held; from a directory all of its log, also what was
never committed. Its counters and its log index jump ahead, so that no number is given out twice.
"""

import os
from collections.abc import Callable

from raftnet.config import Config
from raftnet.errors import CorruptFileError, StorageError
from raftnet.machine.machine import Machine
from raftnet.machine.paging.pager import Pager
from raftnet.machine.sharding.table import RESTORED_TEXT
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.snapshots.rebuild import load_machine, rebuild
from raftnet.raft.clusterid import cluster_id_of
from raftnet.storage.disk import Disk
from raftnet.storage.logfile import LOG_NAME
from raftnet.storage.numbering import Numbering, choose_numbering
from raftnet.storage.pagefiles import PageFiles
from raftnet.storage.pagetable import refuse_page_file
from raftnet.storage.snapshot import SNAPSHOT_NAME, SnapshotFile
from raftnet.storage.store import Image, Report, Store

_COUNTERS_SINCE = 2     # the first state version whose snapshots hold deliveries and key versions


def restore(disk, path: str, address: str, make_node_id: Callable[[], int], config: Config,
            report: Report, warn: Report | None = None) -> None:
    """Make the empty directory that of a new cluster of the node at `address`, with the state of a
    backup (a file) or of a stopped node (its data directory). Warnings go to `warn`, or else to
    `report`.

    Raises StorageError if the directory is not empty or the clock cannot be right, CorruptFileError
    if the source is damaged.
    """
    temporary = Disk(disk.directory)
    try:
        _restore(disk, os.path.abspath(path), address, make_node_id, config, report, warn,
                 Pager(config.paging, PageFiles(temporary, is_temporary=True), must_write=True))
    except CorruptFileError:
        refuse_page_file(path)
        raise
    finally:
        temporary.close_all()


def _restore(disk, path: str, address: str, make_node_id: Callable[[], int], config: Config,
             report: Report, warn: Report | None, pager: Pager) -> None:
    source = Disk(path if os.path.isdir(path) else os.path.dirname(path))
    if os.path.isdir(path):
        if not source.exists(LOG_NAME):     # and nothing is made in it
            raise StorageError(f"{path}: not a node's data directory: it has no log file")
        source.lock()       # a node that runs there must be stopped first
        try:
            rebuilt = rebuild(source, config, report=report, pager=pager)
        finally:
            source.close_all()
        machine, term, membership = rebuilt.machine, rebuilt.term, rebuilt.membership
        if not rebuilt.index:
            raise StorageError(f"{path}: there is no data to restore")
        path = source.path(LOG_NAME)
    else:
        if not os.path.isfile(path):
            raise StorageError(f"{path}: no such file or directory to restore from")
        file = SnapshotFile.open(source, os.path.basename(path))
        try:
            machine = load_machine(file, config, pager)     # before anything is made of it
            term, membership = file.meta.term, file.meta.membership
        finally:
            source.close_all()
    source_index = machine.applied_index
    numbering = _raise_counters(machine, path)
    machine.shards.is_restored = machine.shards.number > 0
    membership = membership.with_state_version(machine.state_version)
    image = Image(numbering.log_index, term, membership, machine.digest, encode_state(machine))
    size = Store.restore(disk, make_node_id, cluster_id_of, image, address, report)
    if machine.shards.is_restored:
        (warn or report)(RESTORED_TEXT)
    if numbering.warning:
        (warn or report)(numbering.warning)
    report(f"{disk.path(SNAPSHOT_NAME)}: restored up to entry {source_index}, {size} bytes; the "
           f"log continues after entry {numbering.log_index}, and ids and versions start at "
           f"{numbering.number}")


def _raise_counters(machine: Machine, path: str) -> Numbering:
    """Move every counter that clients see past the numbers of earlier clusters."""
    executor = machine.executor
    highest = max(executor.next_message_id, executor.leases.next_delivery, executor.kv.version)
    numbering = choose_numbering(path, highest, machine.applied_index)
    executor.next_message_id = executor.leases.next_delivery = numbering.number
    executor.kv.version = numbering.number - 1
    machine.applied_index = numbering.log_index
    machine.state_version = max(machine.state_version, _COUNTERS_SINCE)
    return numbering
