"""Opening a data directory: what is there, whether it fits together, and what a crash left.

Rules: nothing is changed before all files are found whole, except that provisional files go. Then
what an install left is finished, the torn tail is cut, and log, meta and directory are synced; only
then may the node speak. Without identity there is no history: what founding, joining, restoring or
forgetting left is dropped, but nothing that could be the history of a lost identity.
Damaged pages do not prevent opening, because the node can repair them.
"""

from collections.abc import Callable
from typing import NamedTuple

from raftnet.errors import CorruptFileError, DamagedError, StorageError
from raftnet.raft.membership import promises_nothing
from raftnet.storage import pagetable
from raftnet.storage.damage import (UNFINISHED_NAME, Healing, finish_setting_aside,
                                    is_provisional, read_healing, remove_healing)
from raftnet.storage.logfile import LOG_NAME, NEW_LOG_NAME, LogFile
from raftnet.storage.metafile import (IDENTITY_NAME, META_BYTES, META_NAME, Identity, MetaFile,
                                      read_identity, write_renamed)
from raftnet.storage.records import HEADER_BYTES, Replayed, Report, decode_header
from raftnet.storage.snapshot import SNAPSHOT_NAME, SnapshotFile

_NOTHING = Replayed(0, 0, [], [], [])
_SIGNATURE = b"RN"          # the first bytes of every file of a node


class Opened(NamedTuple):
    """The parts of an open directory."""

    meta: MetaFile
    log: LogFile
    replayed: Replayed
    snapshot: SnapshotFile | None
    identity: Identity | None       # None: no history
    healing: Healing | None
    damaged_pages: dict[pagetable.Place, str]       # of the snapshot, with their errors


def open_directory(disk, make_node_id: Callable[[], int], report: Report,
                   memory_bytes: int) -> Opened:
    """Read or make the files of a locked directory; durable on return. Raises as Store.open."""
    for name in disk.list():
        if is_provisional(name):
            disk.remove(name)           # never renamed, so never relied upon
    healing = read_healing(disk)
    if healing is not None and not healing.done:
        report(f"{disk.directory}: finishing the interrupted renaming of damaged files to "
               f"damaged-{healing.number}.*")
        healing = finish_setting_aside(disk, healing)
    identity = read_identity(disk)
    if identity is None:
        opened = _open_without_history(disk, make_node_id, report)._replace(healing=healing)
    else:
        opened = _open_with_history(disk, identity, report, memory_bytes)
        if healing is not None:
            remove_healing(disk)        # it belongs to its cluster again
    if disk.exists(UNFINISHED_NAME):
        disk.sync_directory()
        disk.remove(UNFINISHED_NAME)
    if opened.damaged_pages:
        disk.close(disk.open(pagetable.SUSPECT_NAME))
    elif disk.exists(pagetable.SUSPECT_NAME):
        disk.remove(pagetable.SUSPECT_NAME)     # the snapshot does not need the damaged page
    disk.sync_directory()
    return opened


def begin_unfinished(disk) -> None:
    """From now on, without identity, everything in the directory is void; durable on return."""
    disk.close(write_renamed(disk, UNFINISHED_NAME, b""))


def end_unfinished(disk) -> None:
    """No more; what was done is durable already."""
    disk.remove(UNFINISHED_NAME)
    disk.sync_directory()


# --- with history


def _open_with_history(disk, identity: Identity, report: Report, memory_bytes: int) -> Opened:
    for name in (META_NAME, LOG_NAME):
        if not disk.exists(name):
            raise DamagedError(f"{disk.path(name)}: the file is missing, but the directory belongs "
                               "to a cluster")
    meta = MetaFile.open(disk)
    if meta.state.node_id != identity.node_id:
        raise CorruptFileError(disk.path(IDENTITY_NAME), 0, "its node id differs from the id in "
                               "meta: the files come from different data directories")
    snapshot = _open_snapshot(disk, identity, report)
    damaged_pages = {} if snapshot is None else _check_pages(disk, snapshot)
    log, replayed = LogFile.open(disk, identity.node_id, report, memory_bytes)
    old_log = None
    if not _fits(disk, snapshot, log):
        old_log = log
        log, replayed = _finished_install(disk, identity, snapshot, report, memory_bytes)
    _check_meta(disk, meta, snapshot, log)
    if old_log is not None:
        log.take_name()
        disk.sync_directory()
        old_log.close()
        report(f"{disk.path(SNAPSHOT_NAME)}: finished an interrupted snapshot installation")
    elif disk.exists(NEW_LOG_NAME):
        disk.remove(NEW_LOG_NAME)       # of a compaction, or of an install that was not yet
    log.settle(report)
    meta.log_end = log.last
    meta.count_start(meta.hard_state)
    return Opened(meta, log, replayed, snapshot, identity, None, damaged_pages)


def _open_snapshot(disk, identity: Identity, report: Report) -> SnapshotFile | None:
    """The snapshot, verified in whole; None where there is none."""
    if not disk.exists(SNAPSHOT_NAME):
        return None
    snapshot = SnapshotFile.open(disk, SNAPSHOT_NAME)
    path = disk.path(SNAPSHOT_NAME)
    if snapshot.cluster_id != identity.cluster_id:
        raise CorruptFileError(path, 0, "the snapshot belongs to a different cluster")
    snapshot.verify_checksum()
    report(f"{path}: verified up to entry {snapshot.meta.index} of term {snapshot.meta.term}, "
           f"{snapshot.file_bytes} bytes")
    return snapshot


def _check_pages(disk, snapshot: SnapshotFile) -> dict[pagetable.Place, str]:
    """Return the damaged pages. They are read only if a file is missing or too short, or if the
    last run found damage."""
    ends = {place.file: place.offset + place.size for place in sorted(snapshot.pages)}
    for number, end in ends.items():
        if not disk.exists(pagetable.file_name(number)):
            return snapshot.damaged_pages()
        handle = pagetable.open_file(disk, number)
        size = disk.size(handle)
        disk.close(handle)
        if size < end:
            text = str(CorruptFileError(disk.path(pagetable.file_name(number)), size,
                                        f"the file was truncated: the snapshot needs {end} bytes"))
            return {place: text if place.file == number and place.offset + place.size > size
                    else error for place, error in snapshot.damaged_pages().items()}
    return snapshot.damaged_pages() if disk.exists(pagetable.SUSPECT_NAME) else {}


def _fits(disk, snapshot: SnapshotFile | None, log: LogFile) -> bool:
    """Whether the log goes on where the snapshot ends. Raises DamagedError where neither a crash
    could leave this."""
    path = disk.path(SNAPSHOT_NAME)
    if snapshot is None:
        if log.base_index:
            raise DamagedError(f"{path}: the file is missing, but the log starts after entry "
                               f"{log.base_index}")
        return True
    if snapshot.meta.index < log.base_index:
        raise CorruptFileError(path, 0, f"the snapshot ends at entry {snapshot.meta.index}, but "
                               f"the log starts after entry {log.base_index}: the snapshot is an "
                               "outdated copy")
    return log.term_at(snapshot.meta.index) == snapshot.meta.term


def _finished_install(disk, identity: Identity, snapshot: SnapshotFile, report: Report,
                      memory_bytes: int) -> tuple[LogFile, Replayed]:
    """The `log.new` that an install leaves between its two renames: without records, since the
    log holds nothing that could stay."""
    index, term = snapshot.meta.index, snapshot.meta.term
    damaged = CorruptFileError(disk.path(LOG_NAME), 0, "the log does not contain the snapshot's "
                               f"last entry ({index}, term {term}): one of the two files was "
                               "replaced, or the log was truncated")
    if not disk.exists(NEW_LOG_NAME):
        raise damaged
    try:
        log, replayed = LogFile.open(disk, identity.node_id, report, memory_bytes, NEW_LOG_NAME)
    except CorruptFileError as error:
        raise damaged from error
    if (log.base_index, log.base_term) != (index, term) or log.last_index > index or (
            log.torn_bytes):
        raise damaged
    return log, replayed


def _check_meta(disk, meta: MetaFile, snapshot: SnapshotFile | None, log: LogFile) -> None:
    """Term and floor against what the other files say."""
    path, term = disk.path(META_NAME), meta.state.current_term
    if term < log.last_term:
        raise CorruptFileError(path, 0, f"term {term} is older than the log, which ends in term "
                               f"{log.last_term}")
    if snapshot is not None and term < snapshot.meta.term:
        raise CorruptFileError(path, 0, f"term {term} is older than the snapshot, which ends in "
                               f"term {snapshot.meta.term}")
    if log.last < meta.floor:
        raise CorruptFileError(
            log.path, log.size, f"the log ends at entry {log.last_index} of term {log.last_term}, "
            f"but entry {meta.state.floor_index} of term {meta.state.floor_term} had been synced "
            "to disk: the log was truncated or is an outdated copy")


# --- without history


def _open_without_history(disk, make_node_id, report: Report) -> Opened:
    if disk.exists(UNFINISHED_NAME):
        report(f"{disk.directory}: a restore or a reset of this directory was interrupted: "
               "starting again")
        if disk.exists(SNAPSHOT_NAME):
            disk.remove(SNAPSHOT_NAME)
    else:
        _refuse_lost_history(disk, report)
        _refuse_other_data(disk)
    if disk.exists(NEW_LOG_NAME):
        disk.remove(NEW_LOG_NAME)
    meta = _meta_without_history(disk, make_node_id, report)
    meta.log_end = (0, 0)
    meta.count_start(meta.hard_state)    # the floor first: no log may lie below it
    log = LogFile.create(disk, meta.state.node_id)
    return Opened(meta, log, _NOTHING, None, None, None, {})


def _refuse_other_data(disk) -> None:
    """Raise StorageError if a new node would overwrite a `meta` or `log` of another program.

    A node writes its meta file whole and before its log, so a log beside it is the node's own.
    """
    name = META_NAME if disk.exists(META_NAME) else LOG_NAME
    if not disk.exists(name):
        return
    handle = disk.open(name)
    size, head = disk.size(handle), disk.read_at(handle, 0, len(_SIGNATURE))
    disk.close(handle)
    if size != META_BYTES and not _SIGNATURE.startswith(head):
        raise StorageError(f"{disk.path(name)} is not a raftnet file: move it, or choose another "
                           "directory with --data")


def _meta_without_history(disk, make_node_id, report: Report) -> MetaFile:
    """Whose directory it is. Where that is damaged it becomes another node's, as if the directory
    had been emptied. That is safe although votes may have been promised under the old node id
    (a founder that dropped a cluster keeps it): nobody votes under it again."""
    if disk.exists(META_NAME):
        try:
            return MetaFile.open(disk)
        except CorruptFileError as error:
            report(f"{error}; this directory has no other data yet: starting as a new node")
    return MetaFile.create(disk, make_node_id())


def _refuse_lost_history(disk, report: Report) -> None:
    """A founding that was interrupted leaves entry 1 at most, and leaving a cluster of this node
    alone no client's entry: more than that is the log of a cluster whose identity or meta was
    lost, and nothing is deleted by itself."""
    lost = f"{disk.path(IDENTITY_NAME)}: the file is missing, but"
    if disk.exists(SNAPSHOT_NAME):
        raise DamagedError(f"{lost} there is a snapshot")
    log_bytes, base_index = _log_size(disk)
    if base_index:
        raise DamagedError(f"{lost} the log starts after entry {base_index}")
    if log_bytes <= HEADER_BYTES:
        return
    if not disk.exists(META_NAME):
        raise DamagedError(f"{disk.path(META_NAME)}: the file is missing, but the log has entries")
    log, _ = LogFile.open(disk, MetaFile.open(disk).state.node_id, report, 0)
    count = log.last_index
    void = count <= 1 or all(promises_nothing(entry) for first in range(1, count + 1, 1_000)
                             for entry in log.read(first, first + 999, 1 << 30))
    log.close()
    if not void:
        raise DamagedError(f"{lost} the log has {count} entries")
    report(f"{disk.path(LOG_NAME)}: creating or joining a cluster was interrupted: starting again")


def _log_size(disk) -> tuple[int, int]:
    """(bytes of the log, base index); (0, 0) where it is absent. Makes nothing. Of a log without a
    record a damaged header says nothing. Raises as decode_header."""
    if not disk.exists(LOG_NAME):
        return 0, 0
    handle = disk.open(LOG_NAME)
    size, data = disk.size(handle), disk.read_at(handle, 0, HEADER_BYTES)
    disk.close(handle)
    try:
        return size, decode_header(data, disk.path(LOG_NAME)).base_index
    except CorruptFileError:
        if size > HEADER_BYTES:
            raise
        return size, 0
