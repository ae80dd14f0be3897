"""Donor: gives verified message bodies to a member that repairs its pages.

A *page* is a block on disk that holds message bodies, and its *place* is its file and offset.

A *stalled* node cannot apply its log, because it needs a body in a damaged page. But its log may
hold the only good copy of a body that another member needs. So it can replay the log into a second
state machine, with placeholders for its own damaged bodies. That machine is used only to look up
bodies.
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

_WAITING_MAX = 64  # requests that wait while another thread uses the machine; askers retry
_NOT_BUILT = (0, 0)


class Donor:
    """Answers the BODIES frames that this node receives."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        # The unanswered requests: client, request id, tag, and the wanted messages. The tag is the
        # asking member's own number for the request, which the reply repeats.
        self.waiting: list[tuple[object, int, int, list[Wanted]]] = []
        self._second_machine: Machine | None = None
        # What the second machine was last built for: (last log entry, number of damaged pages).
        self._built_for = _NOT_BUILT

    def asked(self, client: object, request_id: int, body: bytes) -> None:
        """Queue a BODIES request for `answer`, or refuse it. `body` is the frame's payload."""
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
        """Answer the oldest request, unless another thread is using the node's main machine."""
        state = self._state
        if state.machine.is_lent:
            return
        client, request_id, tag, wanted = self.waiting.pop(0)
        bodies = _look_up(state.machine, wanted, state.damage.pages)
        if self._second_machine is not None:
            fallbacks = _look_up(self._second_machine, wanted, state.damage.pages)
            bodies = [body or fallback for body, fallback in zip(bodies, fallbacks, strict=True)]
        state.answer(
            client,
            request_id,
            Kind.BODIES_REPLY,
            encode_bodies_reply(Bodies(tag, state.machine.applied_index, state.is_stalled, bodies)),
        )
        state.due_ms = 0  # more requests may be waiting, so run the next turn at once

    def look_ahead(self, index: int) -> Iterator[int]:
        """Build the second machine: load the snapshot, and replay the log up to entry `index`.

        That entry must be committed and durable. After each slice of work, this yields 0 to let the
        event loop run. The snapshot must not be replaced until `forget` is called.
        """
        state = self._state
        snapshot = state.store.snapshot
        damaged = state.damage.pages
        if snapshot is None or self._built_for == (index, len(damaged)):
            return
        self.forget()
        self._built_for = index, len(damaged)
        pager = state.new_pager()
        losses = Losses(b"placeholder")  # makes the placeholders, and tracks where they go
        pager.losses = losses
        loader = StateLoader(state.config.machine, state.config.wire, pager)
        machine = loader.loaded  # empty until the pieces are fed
        try:
            for piece in snapshot.pieces():
                loader.feed(piece)
                yield 0
            # `borrowed` gives read access to an intact page, which stays the main machine's. None
            # marks a damaged page, whose bodies become placeholders.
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
                        return  # one more page is damaged; the repair will call this again
                    # Packing queues for a move to another shard drops their placeholders. Once that
                    # parcel is gone, the move may have been undone, and the queues may be back
                    # without those messages. So give up.
                    if losses.packed and machine.shards.parcel is None:
                        return
                yield 0
            self._second_machine = machine
        finally:
            if self._second_machine is not machine:
                self._free(machine)

    def forget(self) -> None:
        """Free the second machine."""
        if self._second_machine is not None:
            self._free(self._second_machine)
        self._second_machine = None
        self._built_for = _NOT_BUILT

    def _free(self, machine: Machine) -> None:
        """Free a machine's memory in the background, by running all steps of `dismantle`."""
        steps = dismantle(machine, self._state.config.snapshot.slice_messages)
        self._state.background.run(lambda: deque(steps, maxlen=0))


def _look_up(machine: Machine, wanted: list[Wanted], damaged: Container[Place]) -> list[bytes]:
    """Return the body of each wanted message, or b"" if the machine has no good copy of it."""
    messages = find(machine.executor.queues.by_name, ((item.queue, item.id) for item in wanted))

    def body_of(item: Wanted) -> Body:
        """Return the message's body, or b"" unless its id, send time and size all match."""
        message = messages.get((item.queue, item.id))
        if message is None or message.sent_ms != item.sent_ms or len(message.body) != item.size:
            return b""
        return message.body

    return read_intact(map(body_of, wanted), damaged)


def read_intact(bodies: Iterable[Body], damaged: Container[Place]) -> list[bytes]:
    """Return the verified bytes of each body, or b"" if its page is `damaged` or unreadable."""
    failed: set[Page] = set()  # the pages whose read has failed in this call; each is tried once

    def read(body: Body) -> bytes:
        """Return the bytes of one body, or b"" if its page is bad."""
        if not isinstance(body, PagedBody):  # it is in memory
            return body
        page = body.page
        if page.is_lost or page in failed:  # a lost page has only placeholders for its bodies
            return b""
        # A page has an extent, its location on disk, once it has been written.
        if page.extent and page.extent.place in damaged:
            return b""
        try:
            return bytes(body)  # reads it from its page, and verifies it
        except DamagedError:
            failed.add(page)
            return b""

    return list(map(read, bodies))
