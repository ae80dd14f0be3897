"""Makes a data directory out of a backup, or out of the directory of a node that is stopped.

The result is a new cluster of one node, under new ids, so that nothing of the old cluster is ever
taken for it. From a backup it holds what that held; from a directory all of its log, also what was
never committed. Its counters and its log index jump ahead, so that no number is given out twice.

Messages in damaged pages, and the log from its first damaged entry on, are left out only if the
caller accepts the loss. The source is never changed.
"""

import json
import os
from collections.abc import Callable

from raftnet.config import Config
from raftnet.errors import CorruptFileError, DamagedError, StorageError
from raftnet.machine.losses import Losses, Lost
from raftnet.machine.machine import Machine
from raftnet.machine.paging.pager import Pager
from raftnet.machine.sharding.table import RESTORED_TEXT
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.snapshots.rebuild import Rebuilt, apply_log, load_machine
from raftnet.raft.clusterid import cluster_id_of
from raftnet.raft.membership import NO_MEMBERSHIP
from raftnet.storage.damage import SetAside, sets_aside
from raftnet.storage.disk import Disk, SourceDisk
from raftnet.storage.logfile import LOG_NAME
from raftnet.storage.metafile import IDENTITY_NAME, META_NAME, readable_slot, write_renamed
from raftnet.storage.numbering import Numbering, choose_numbering
from raftnet.storage.pagefiles import PageFiles
from raftnet.storage.pagetable import Place, refuse_page_file
from raftnet.storage.records import HEADER_BYTES
from raftnet.storage.salvage import BACKUP_ADVICE, Salvage, salvage, salvage_after
from raftnet.storage.snapshot import SNAPSHOT_NAME, SnapshotFile
from raftnet.storage.store import Image, Report, Store
from raftnet.storage.storearchive import refuse_store_archive

LOST_NAME = "lost-messages.jsonl"
_COUNTERS_SINCE = 2     # the first state version whose snapshots hold deliveries and key versions


def restore(disk, path: str, address: str, make_node_id: Callable[[], int], config: Config,
            report: Report, warn: Report | None = None, accepts_loss: bool = False) -> None:
    """Make the empty directory that of a new cluster of the node at `address`, with the state of a
    backup (a file) or of a stopped node (its data directory). Warnings go to `warn`, or else to
    `report`.

    Raises StorageError if the directory is not empty or the clock cannot be right, DamagedError
    if the source is damaged.
    """
    if disk.exists(IDENTITY_NAME):      # before the directory is opened: it may be the source
        options = "--restore"
        if accepts_loss:
            options += " and --accept-loss"
        raise StorageError(f"{disk.directory}: this directory already belongs to a cluster: to "
                           f"restart its node with all its data, start it without {options}. Only "
                           "to create another cluster, restore into a new data directory")
    temporary = Disk(disk.directory)
    try:
        _restore(disk, os.path.abspath(path), address, make_node_id, config, report,
                 warn or report, accepts_loss,
                 Pager(config.paging, PageFiles(temporary, is_temporary=True), must_write=True))
    except CorruptFileError:
        refuse_page_file(path)
        refuse_store_archive(path)
        raise
    finally:
        temporary.close_all()


def _restore(disk, path: str, address: str, make_node_id: Callable[[], int], config: Config,
             report: Report, warn: Report, accepts_loss: bool, pager: Pager) -> None:
    lost = Lost()
    if (source := _source_files(path, warn)) is not None:
        directory = SourceDisk(source.directory)
        directory.lock()    # a node that runs there must be stopped first
        try:
            rebuilt, lost = _replay(source, config, warn, accepts_loss, pager)
        finally:
            source.close_all()
            directory.close_all()
        machine, term, membership = rebuilt.machine, rebuilt.term, rebuilt.membership
        if not rebuilt.index:
            raise StorageError(f"{path}: there is no data to restore")
        path = source.path(LOG_NAME)
    else:
        if not os.path.isfile(path):
            raise StorageError(f"{path}: no such file or directory to restore from")
        source = SourceDisk(os.path.dirname(path))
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
    if lost:
        disk.close(write_renamed(disk, LOST_NAME, "".join(
            json.dumps({"queue": name.decode(errors="backslashreplace"), "id": message_id}) + "\n"
            for name, message_id in sorted(lost.messages)).encode()))
        warn(f"gave up {lost}; the messages are listed in {disk.path(LOST_NAME)}")
    if machine.shards.is_restored:
        warn(RESTORED_TEXT)
    if numbering.warning:
        warn(numbering.warning)
    report(f"{disk.path(SNAPSHOT_NAME)}: restored up to entry {source_index}, {size} bytes; the "
           f"log continues after entry {numbering.log_index}, and ids and versions start at "
           f"{numbering.number}")


def _source_files(path: str, warn: Report) -> Disk | None:
    """Return the files of a node that the path stands for, or None if it may be a backup. DIR means
    the newest files that were set aside if it has no other data, and DIR/damaged-N names a set."""
    if not os.path.isdir(path):
        files = SetAside(*os.path.split(path))
        has_data = files.exists(LOG_NAME) or files.exists(SNAPSHOT_NAME)
        return files if has_data and not os.path.exists(path) else None
    source = SourceDisk(path)
    has_log = os.path.isfile(source.path(LOG_NAME))
    if sets := sets_aside(source):
        if not (source.exists(SNAPSHOT_NAME)
                or has_log and os.path.getsize(source.path(LOG_NAME)) > HEADER_BYTES):
            warn(f"{path} has no current data: restoring from the files {sets[-1]}.*")
            return SetAside(path, sets[-1])
        warn(f"{path} also has files that were set aside: if the node had not caught up since, "
             f"use --restore {source.path(sets[-1])} instead")
    if not (has_log or source.exists(SNAPSHOT_NAME)):
        raise StorageError(f"{path}: not a node's data directory: it has no log file")
    return source


def _replay(source: Disk, config: Config, warn: Report, accepts_loss: bool,
            pager: Pager) -> tuple[Rebuilt, Lost]:
    """Return the state at the end of the usable log, without the messages that are lost."""
    saved, damaged_pages = _usable_files(source)
    if damaged_pages:
        pager.losses = Losses(os.urandom(16))
    rebuilt = _first_state(saved.snapshot, config, pager, damaged_pages)
    apply_log(rebuilt, saved.log, saved.log.last_index, pager.losses)
    lost = pager.losses.remove(rebuilt.machine) if damaged_pages else Lost()
    if (saved.loss or lost) and not accepts_loss:
        error = saved.error or next(iter(damaged_pages.values()))
        losses = " and ".join(str(loss) for loss in (saved.loss, lost) if loss)
        raise DamagedError(f"{error}; restore from a complete copy of this or another member's "
                           f"data directory, or add --accept-loss to give up {losses} and save "
                           "the rest")
    if saved.loss:
        warn(f"{saved.error}; gave up {saved.loss}")
    elif readable_slot(source) is None:
        warn(f"{source.path(META_NAME)} is damaged or missing, so a log that has lost its end "
             "would go unnoticed")
    return rebuilt, lost


def _usable_files(source: Disk) -> tuple[Salvage, dict[Place, str]]:
    """Return the snapshot and log to restore from, and the damaged pages of that snapshot."""
    try:
        saved = salvage(source)
    except DamagedError as error:
        raise DamagedError(f"{error}; these files alone restore nothing: use another member's "
                           f"data directory, or {BACKUP_ADVICE}") from error
    if saved.snapshot is None:
        return saved, {}
    damaged_pages = saved.snapshot.damaged_pages()
    if damaged_pages:
        whole_log = salvage_after(source, None)     # from entry 1 on, it has every message
        if whole_log.log.last == saved.log.last:
            return whole_log, {}
    return saved, damaged_pages


def _first_state(snapshot: SnapshotFile | None, config: Config, pager: Pager,
                 damaged_pages: dict[Place, str]) -> Rebuilt:
    if snapshot is None:
        return Rebuilt(Machine(config.machine, config.wire, pager), 0, 0, 0, NO_MEMBERSHIP)
    meta = snapshot.meta
    return Rebuilt(load_machine(snapshot, config, pager, lost=damaged_pages), meta.index,
                   meta.term, meta.membership_index, meta.membership)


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
