"""KnownPeers: what a node remembers of the others, while its process lives.

An old copy of a data directory must not vote. A directory counts its starts, and each process draws
a random number, so a copy shows in one of three ways:

- another process of that node was seen, and the newcomer's start count is not above it;
- it begins in an earlier term than a process that was seen, without more entries;
- this node had an acknowledgement or a vote of it, and its log ends below that.

Nothing of this is on disk: what no living node remembers cannot be noticed (peers.md,
Guarantees between nodes).
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from raftnet.wire.requests import Hello

_NAMES_MAX = 4_000      # above it, those that are dialled no more are forgotten
_SILENT_MS = 1_000      # who says nothing for so long is looked at anew
_KNOWN_MAX = 1_000      # beside the members, which always have a place

Held = tuple[int, int, int]     # a directory's term, and term and index of its last entry


def start_of(hello: Hello) -> Held:
    """What the process that greets so found in its directory."""
    return hello.start_term, hello.start_log_term, hello.start_index


def begins_earlier(one: Held, other: Held) -> bool:
    """Whether the one is an older state of a directory than the other: its term never goes back. An
    old copy that runs may hear of terms, but the entries that it lacks it does not get."""
    return one[0] < other[0] and one[1:] <= other[1:]


@dataclass(slots=True)
class KnownPeer:
    """One node, by its last greeting."""

    address: str
    boot: int
    process: int
    state_version: int
    heard_ms: int       # this node's clock, when its last frame came
    start: Held         # when it was started
    spoke: bool = False         # a Raft message of that process came: perhaps a promise
    promised_term: int = 0      # the highest in which that node answered an append or a vote here


class KnownPeers:
    """By node id."""

    def __init__(self):
        self._by_id: dict[int, KnownPeer] = {}
        # How who answers at a dialled address calls itself. Another string may be the same place,
        # and only whoever answers there can tell: names are never compared by what they resolve to.
        self.names: dict[str, str] = {}

    def meet(self, hello: Hello, address: str, now_ms: int, is_member: bool) -> None:
        """A greeting that is welcome."""
        known = self._by_id.get(hello.node_id)
        if is_member or known is not None or len(self._by_id) < _KNOWN_MAX:
            self._by_id[hello.node_id] = KnownPeer(
                address, hello.boot, hello.process, hello.state_version, now_ms,
                start_of(hello),
                known is not None and known.process == hello.process and known.spoke,
                known.promised_term if known is not None else 0)

    def heard(self, node_id: int, now_ms: int, promised_term: int = 0) -> bool:
        """A frame of that node; whether that is the first in a while. `promised_term`: it answered
        an append or a vote, so its disk holds that term (Raft 5.1; figure 2)."""
        known = self._by_id.get(node_id)
        if known is None:
            return True
        if promised_term > known.promised_term:
            known.promised_term = promised_term
        before_ms, known.heard_ms = known.heard_ms, now_ms
        if known.spoke and now_ms - before_ms < _SILENT_MS:
            return False
        known.spoke = True
        return True

    def address_of(self, node_id: int) -> str:
        """Where it is, by its own greeting; "" where it has not greeted."""
        known = self._by_id.get(node_id)
        return known.address if known is not None else ""

    def silent_ms(self, node_id: int, now_ms: int) -> int | None:
        """How long nothing was heard of it; None: never was anything."""
        known = self._by_id.get(node_id)
        return now_ms - known.heard_ms if known is not None else None

    def addresses_heard(self, since_ms: int) -> dict[int, str]:
        """Where those are, by node id, of whom anything was heard since that time."""
        return {node_id: known.address for node_id, known in self._by_id.items()
                if known.heard_ms >= since_ms}

    def state_version(self, node_id: int) -> int:
        """The highest version of the replicated state that it knows; 0 where it never greeted."""
        known = self._by_id.get(node_id)
        return known.state_version if known is not None else 0

    def learn_name(self, dialled: str, name: str, targets: Collection[str]) -> None:
        """`targets`: the addresses that are dialled now."""
        if len(self.names) >= _NAMES_MAX:
            self.forget_names(list(self.names), targets)
        self.names[dialled] = name

    def forget_names(self, addresses: Iterable[str], targets: Collection[str]) -> None:
        """Of these, those that are not dialled just now: who is there may be another one since."""
        for address in addresses:
            if address not in targets:
                self.names.pop(address, None)

    def forget(self) -> None:
        """Another cluster begins."""
        self._by_id.clear()

    def why_old_copy(self, hello: Hello, raft) -> str:
        """"" or what shows that this greeting comes from an old copy of a directory."""
        known = self._by_id.get(hello.node_id)
        if known is not None and hello.process == known.process:
            return ""
        # An old copy that others refused, and that said nothing here, is no witness against the
        # directory that holds more.
        if known is not None and hello.boot <= known.boot and (
                known.spoke or start_of(hello) <= known.start):
            return f"its start number is {hello.boot}, but number {known.boot} was already seen"
        # Boots tell nothing where the copy was started more often than what it replaces.
        if known is not None and hello.start_term < known.promised_term:
            return (f"the node has responded in term {known.promised_term}, but this copy ends in "
                    f"term {hello.start_term}")
        if known is not None and begins_earlier(start_of(hello), known.start):
            return (f"the node has already started with newer data in term {known.start[0]}, and "
                    f"this copy is from term {hello.start_term}")
        progress = raft.progress.get(hello.node_id)
        counted = progress.match_index if progress is not None else 0
        term = raft.current_term
        # In a later term others may have replaced what was counted here; never what is committed,
        # as all below the log's base is, whose terms are forgotten.
        counted_term = raft.log.term_at(counted)
        start = (0 if counted_term is None else hello.start_log_term, hello.start_index)
        if counted and hello.start_term == term and start < (counted_term or 0, counted):
            return (f"the node acknowledged entry {counted} in term {term}, but this copy ends at "
                    f"entry {hello.start_index} of term {hello.start_log_term}")
        return ""
