"""What one call has for itself on the connection that all of them share."""

import asyncio
import itertools

from raftnet.client.blocking import pool
from raftnet.client.calls.steps import Command
from raftnet.client.core.clocks import session_clock
from raftnet.client.core.exchange import Exchange
from raftnet.client.core.leadersearch import Trouble
from raftnet.client.core.session import ClientSession
from raftnet.wire.requests import Reply

SLOTS_MAX = 1 << 20         # so many calls at once; the ids of a lane are that far apart
SLOT_MASK = SLOTS_MAX - 1        # the part of a request id that tells its lane
_ID_MAX = 0xFFFFFFFF


class CallSlot:
    """Request ids, by which its answers are known, and a session. A call has it until its answer is
    there. `caller` is told then; None: nobody waits for it any more."""

    __slots__ = (
        "_reply",
        "deadline",
        "exchange",
        "future",
        "ids",
        "number",
        "request",
        "session",
        "streaming",
        "trouble",
        "used",
        "waits",
    )

    def __init__(self, number: int) -> None:
        self.number = number
        self.ids = itertools.count(number, SLOTS_MAX)
        self.session = ClientSession(request_ids=self.ids)
        self.used = session_clock()             # the session
        self.exchange: Exchange = self.session
        self.request: Command | None = None     # under way in the session
        self.future: asyncio.Future[CallSlot] | None = None
        self.deadline = 0.0
        self.waits = False                      # the answer may take as long as the caller wants
        self.streaming = False                   # the caller is told of each answer
        self.trouble: Trouble | None = None     # of this call alone
        self._reply: Reply | None = None

    def next_id(self) -> int:
        """For a frame that the session does not number."""
        return next(self.ids) & _ID_MAX

    def new_session(self) -> None:
        """Leave its session, which expires by itself."""
        self.session = ClientSession(request_ids=self.ids)
        self._reply = None

    def reply(self) -> Reply:
        """To the only request that was under way in the session."""
        if self._reply is None:
            (self._reply,) = self.session.take_answers()
        return self._reply


class SlotPool:
    """The free ones."""

    def __init__(self) -> None:
        self.in_flight: dict[int, CallSlot] = {}        # by number
        self._numbers = itertools.count(1)
        self._free: list[CallSlot] = []             # the one used last is at the end

    def take(self) -> CallSlot:
        """One for a call."""
        if not self._free:
            return CallSlot(next(self._numbers))
        slot = self._free.pop()
        if session_clock() - slot.used >= pool.SESSION_IDLE_S:
            slot.new_session()
        return slot

    def give_back(self, slot: CallSlot) -> None:
        """Its call is over, and everything in its session is answered."""
        self.in_flight.pop(slot.number, None)
        slot._reply = slot.request = slot.trouble = None
        slot.exchange = slot.session            # another one may hold an answer of megabytes
        self._free.append(slot)

    def discard(self, slot: CallSlot) -> None:
        """Its call is over, and what is in its session may be answered still."""
        slot.new_session()
        self.give_back(slot)

    def used_sessions(self) -> list[CallSlot]:
        """Those whose sessions are known to the cluster; they are taken."""
        old, self._free = self._free, []
        now = session_clock()
        return [slot for slot in old
                if slot.session.acknowledged and now - slot.used < pool.SESSION_IDLE_S]

    def leave_sessions(self) -> None:
        """Close none of those that were used so far."""
        for slot in self._free:
            slot.new_session()
