"""Donor: gives verified message bodies to a member that repairs its pages.

A stalled node cannot apply its log, but the log may hold the only good copy of a body. So it can
replay the log into a second machine, with placeholders for its own damaged pages. That machine is
used only to look up bodies.
"""

from collections import deque
from collections.abc import Container, Iterable, Iterator

from raftnet.errors import DamagedError, ErrorCode, MalformedError
from raftnet.machine.contents.walk import find
from raftnet.machine.dismantle import dismantle
from raftnet.machine.losses import Losses
from raftnet.machine.machine import Machine
from raftnet.machine.paging.page import Body, Page, PagedBody
from raftnet.machine.snapshot.state import StateLoader
from raftnet.node.state import NodeState
from raftnet.storage.pagefiles import borrowed
from raftnet.storage.pagetable import Place
from raftnet.wire.bodies import Bodies, Wanted, decode_bodies, encode_bodies_reply
from raftnet.wire.frames import Kind

_WAITING_MAX = 64  # requests while the machine is lent; an asker retries


class Donor:
    """The answers of one node to BODIES frames."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self.waiting: list[tuple[object, int, int, list[Wanted]]] = []
        self._ahead: Machine | None = None
        self._built_for = (0, 0)  # the index, and the number of damaged pages then

    def asked(self, client: object, request_id: int, body: bytes) -> None:
        """Handle a BODIES frame."""
        state = self._state
        try:
            tag, cluster_id, wanted = decode_bodies(body)
        except MalformedError as error:
            state.refuse(client, request_id, ErrorCode.BAD_REQUEST, str(error))
            return
        if state.raft is None or cluster_id != state.cluster_id:
            state.refuse(
                client,
                request_id,
                ErrorCode.NOT_READY,
                "this node has no data of that cluster: ask another member",
            )
        elif len(self.waiting) >= _WAITING_MAX:
            state.refuse(
                client,
                request_id,
                ErrorCode.BUSY,
                f"{_WAITING_MAX} requests for bodies are waiting: retry later",
            )
        else:
            self.waiting.append((client, request_id, tag, wanted))

    def answer(self) -> None:
        """Answer the oldest request, unless the machine is lent."""
        state = self._state
        if state.machine.is_lent:
            return
        client, request_id, tag, wanted = self.waiting.pop(0)
        bodies = _look_up(state.machine, wanted, state.damage.pages)
        if self._ahead is not None:
            ahead = _look_up(self._ahead, wanted, state.damage.pages)
            bodies = [now or later for now, later in zip(bodies, ahead, strict=True)]
        state.answer(
            client,
            request_id,
            Kind.BODIES_REPLY,
            encode_bodies_reply(Bodies(tag, state.machine.applied_index, state.is_stalled, bodies)),
        )
        state.due_ms = 0

    def look_ahead(self, index: int) -> Iterator[int]:
        """Build the second machine up to this committed and durable entry, in slices. The snapshot
        must not be replaced until `forget` is called."""
        state = self._state
        snapshot, damaged = state.store.snapshot, state.damage.pages
        if snapshot is None or self._built_for == (index, len(damaged)):
            return
        self.forget()
        self._built_for = index, len(damaged)
        pager = state.new_pager()
        pager.losses = losses = Losses(b"placeholder")
        loader = StateLoader(state.config.machine, state.config.wire, pager)
        machine = loader.loaded
        try:
            for piece in snapshot.pieces():
                loader.feed(piece)
                yield 0
            loader.adopt(
                [None if place in damaged else borrowed(place) for place in snapshot.pages]
            )
            while machine.applied_index < index:
                for entry in state.store.read_entries(
                    machine.applied_index + 1, state.config.snapshot.slice_bytes, index
                ):
                    try:
                        machine.apply(entry)
                    except DamagedError:
                        return  # another page; the next round starts again
                    if losses.packed and machine.shards.parcel is None:
                        return  # an incomplete parcel came back, so the queues are wrong
                yield 0
            self._ahead = machine
        finally:
            if self._ahead is not machine:
                self._free(machine)

    def forget(self) -> None:
        """Free the second machine."""
        if self._ahead is not None:
            self._free(self._ahead)
        self._ahead, self._built_for = None, (0, 0)

    def _free(self, machine: Machine) -> None:
        steps = dismantle(machine, self._state.config.snapshot.slice_messages)
        self._state.background.run(lambda: deque(steps, maxlen=0))


def _look_up(machine: Machine, wanted: list[Wanted], damaged: Container[Place]) -> list[bytes]:
    found = find(machine.executor.queues.by_name, (each[:2] for each in wanted))
    return read_intact(
        (
            message.body
            if (message := found.get(each[:2])) is not None
            and (message.sent_ms, len(message.body)) == each[2:]
            else b""
            for each in wanted
        ),
        damaged,
    )


def read_intact(bodies: Iterable[Body], damaged: Container[Place]) -> list[bytes]:
    """Return the verified bytes of each body, or b"" if its page is `damaged` or fails now."""
    failed: set[Page] = set()

    def read(body: Body) -> bytes:
        if not isinstance(body, PagedBody):
            return body
        page = body.page
        if page.is_lost or page in failed or page.extent and page.extent.place in damaged:
            return b""
        try:
            return bytes(body)
        except DamagedError:
            failed.add(page)
            return b""

    return list(map(read, bodies))
