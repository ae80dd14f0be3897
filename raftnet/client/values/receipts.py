"""Receipts: what a consumer holds for a message that it took under a lease.

Text: `ID:DELIVERY` in decimal. The delivery is what makes it a receipt: once the lease has ended,
the message is delivered again under another number, and the old receipt is refused as stale.
"""

import contextlib
import os
import socket
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftnet.client.core.logs import warn
from raftnet.client.values.checks import U64_MAX
from raftnet.client.values.messages import Message
from raftnet.client.values.times import Time
from raftnet.errors import MalformedError, RaftnetError
from raftnet.wire import queueresults
from raftnet.wire.commands import Status
from raftnet.wire.queueresults import Outcome

CONSUMER_BYTES_MAX = 255


class _Taken(Message):
    """What a leased message knows besides. No fields: it is printed, compared, pickled and made a
    dict of without them."""

    __slots__ = ("client", "lease_s", "settled", "lost", "_in_block", "_settled_by", "_auto_acked",
                 "_handed_over", "_on_settled", "__weakref__")

    def note_end(self, lost: bool = False) -> None:
        """It is settled; `lost`: others have settled it."""
        self.settled, self.lost = True, lost
        if self._on_settled is not None:
            self._on_settled(self)


@dataclass(slots=True)
class _Leased(_Taken):
    """What LeasedMessage and AsyncLeasedMessage have in common."""

    delivery: int
    deliveries: int         # how often it was delivered, this time included
    # When it was sent, by the clock of time.time(); None: not known.
    sent: float | None = field(default=None, compare=False)

    def __post_init__(self) -> None:
        self.client: Any = None
        self.lease_s = 0.0
        self.settled = self.lost = False
        self._in_block = False          # its `with` block is open
        self._settled_by = ""           # "ack" or "nack", once the program has called that
        self._auto_acked = False        # its consume() loop has acknowledged it, or is doing so
        self._handed_over = False       # a loop with auto_ack=False has yielded it
        self._on_settled: Callable[[Any], None] | None = None

    def __reduce__(self) -> tuple:
        fields = self.id, self.data, self.delivery, self.deliveries, self.sent
        slots = (None, {"_auto_acked": True}) if self._auto_acked else None     # a copy warns too
        return _restore, (fields, self.lease_s, self.settled, self.lost, type(self)), slots

    @property
    def receipt(self) -> str:
        """`ID:DELIVERY`, the text that stands for this delivery."""
        return format_receipt(self.id, self.delivery)

    @property
    def _taker(self) -> Any:
        if self.client is None:
            raise MalformedError(f"message {self.id} is not attached to a client in this process: "
                                 "use client.ack(message) instead")
        return self.client

    def _warn_if_auto_acked(self, event: str) -> None:
        if self._auto_acked and not self.lost:
            warn(f"message {self.id} {event} after its consume() loop had acknowledged it, so it "
                 "cannot be retried: use consume(auto_ack=False) to hand messages to threads or "
                 "tasks")

    def _enter(self) -> None:
        self._in_block = True           # first: the loop sets _auto_acked first, and reads this
        self._warn_if_auto_acked("entered its `with` block")

    def _needs_settling(self, error: BaseException | None) -> bool:
        """Return whether the end of its block has to send an ack or a nack."""
        if self.settled and error is not None:
            self._warn_if_auto_acked(f"failed with {reason_of(error)!r}")
        return not self.settled


class LeasedMessage(_Leased):
    """A message taken under a lease: to be acknowledged before that ends.

        with message:                   # acknowledged at the end; after an exception it comes back
            work(message.text)          # later, and its history has the exception

    Whatever takes a receipt takes the message itself, too. `client`: who took it, `lease_s`: for
    how long. `settled`: it was acknowledged or given back, as far as this object has seen. `lost`:
    its lease ended before that, and others get it.
    """

    __slots__ = ()

    def ack(self) -> Outcome:
        """It is done with, and gone. STALE: its lease had ended before."""
        return self._taker.ack(self)[0]

    def nack(self, delay_s: Time | None = 0.0, reason: str = "") -> Outcome:
        """It comes back after `delay_s`; None: after the queue's back-off."""
        return self._taker.nack(self, delay_s, reason)[0]

    def extend(self, lease_s: Time | None = None) -> Outcome:
        """Its lease ends `lease_s` from now; None: as long as it was at first."""
        return self._taker.extend(self, self.lease_s if lease_s is None else lease_s)[0]

    def __enter__(self) -> "LeasedMessage":
        self._enter()
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        try:
            if not self._needs_settling(error):
                return
            if error is None:
                self.ack()
                return
            with contextlib.suppress(RaftnetError):     # it comes back when its lease ends
                self.nack(_delay_after(error), reason_of(error))
        finally:
            self._in_block = False


class AsyncLeasedMessage(_Leased):
    """As LeasedMessage, taken by an AsyncClient: its methods are awaited.

        async with message:             # acknowledged at the end; after an exception it comes back
            await work(message.text)    # later, and its history has the exception
    """

    __slots__ = ()

    async def ack(self) -> Outcome:
        """It is done with, and gone. STALE: its lease had ended before."""
        return (await self._taker.ack(self))[0]

    async def nack(self, delay_s: Time | None = 0.0, reason: str = "") -> Outcome:
        """It comes back after `delay_s`; None: after the queue's back-off."""
        return (await self._taker.nack(self, delay_s, reason))[0]

    async def extend(self, lease_s: Time | None = None) -> Outcome:
        """Its lease ends `lease_s` from now; None: as long as it was at first."""
        return (await self._taker.extend(self, self.lease_s if lease_s is None else lease_s))[0]

    async def __aenter__(self) -> "AsyncLeasedMessage":
        self._enter()
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        try:
            if not self._needs_settling(error):
                return
            if error is None:
                await self.ack()
                return
            with contextlib.suppress(RaftnetError):
                await self.nack(_delay_after(error), reason_of(error))
        finally:
            self._in_block = False


def _delay_after(error: BaseException) -> float | None:
    """When the message comes back. What is no Exception (Ctrl-C, a cancelled task, the end of the
    program) says nothing about it."""
    return None if isinstance(error, Exception) else 0.0


def _restore(fields: tuple, lease_s: float, settled: bool, lost: bool,
             kind: type[_Leased] = LeasedMessage) -> _Leased:
    """One that was pickled; in another process its client is not there."""
    message = kind(*fields)
    message.lease_s, message.settled, message.lost = lease_s, settled, lost
    return message


Receipt = str | tuple[int, int] | LeasedMessage | AsyncLeasedMessage
Receipts = Receipt | Sequence[Receipt]      # one, or a list


def reason_of(error: BaseException) -> str:
    """An exception in one line, for the history of a message."""
    try:
        text = " ".join(str(error).split())
    except Exception:  # noqa: BLE001  # its own fault, and no reason to lose the message
        text = "(message unavailable)"
    text = text.encode("utf-8", "replace").decode()
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


def as_messages(receipts: Receipts, known: Mapping[tuple[int, int], _Leased]) -> Receipts:
    """Replace each receipt by its message, if that is among the `known` ones."""
    found = receipt_list(receipts)
    if not known or not isinstance(found, list):
        return receipts
    return [known.get(parse_receipt(receipt), receipt) for receipt in found]


def note_settling(receipts: Receipts, verb: str) -> None:
    """Let the messages among the receipts know that the program calls "ack" or "nack"."""
    for message in receipt_list(receipts):
        if isinstance(message, _Leased):
            message._settled_by = verb
            message._warn_if_auto_acked(f"was passed to {verb}()")


def note_outcomes(receipts: Receipts, outcomes: Iterable[int], ends: bool) -> None:
    """Let the messages among the receipts know what became of them. `ends`: it was an ack or a
    nack."""
    for message, outcome in zip(receipt_list(receipts), outcomes):
        is_lost = outcome == Outcome.STALE
        if isinstance(message, _Leased) and not message.settled and (ends or is_lost):
            message.note_end(is_lost)


def read_leased(status: int, payload: bytes, client: object = None,
                lease_s: float = 0.0) -> list[LeasedMessage]:
    """The messages of a lease's result, [] where there were none. `client`: who took them; with an
    AsyncClient they are AsyncLeasedMessages. The payload tells which form it has: an older program
    may have sent the request that is resumed."""
    if status != Status.OK:
        return []
    try:
        now_ms, found = queueresults.decode_lease_with_result(payload)
    except MalformedError:
        now_ms, found = 0, queueresults.decode_lease_result(payload)
    now, kind = time.time(), getattr(client, "_leased_type", LeasedMessage)
    messages = [kind(leased.id, leased.message, leased.delivery, leased.deliveries,
                     now - (now_ms - leased.sent_ms) / 1000 if leased.sent_ms else None)
                for leased in found]
    for message in messages:
        message.client, message.lease_s = client, lease_s
    return messages


def format_receipt(message_id: int, delivery: int) -> str:
    """`ID:DELIVERY`."""
    return f"{message_id}:{delivery}"


def parse_receipt(receipt: Receipt) -> tuple[int, int]:
    """(message id, delivery); raises MalformedError."""
    if isinstance(receipt, _Leased):
        return receipt.id, receipt.delivery
    if isinstance(receipt, tuple) and len(receipt) == 2:
        numbers = receipt
    elif isinstance(receipt, str):
        parts = receipt.split(":")
        if len(parts) == 1 and _is_number(receipt):
            raise MalformedError(f"{receipt} is a message id, not a receipt: use the ID:DELIVERY "
                                 "that dequeue --lease printed")
        if len(parts) != 2 or not all(map(_is_number, parts)):
            raise MalformedError(f"{receipt[:100]!r} is not a receipt: expected ID:DELIVERY (two "
                                 "numbers), as printed by dequeue --lease")
        numbers = tuple(map(int, parts))
    elif isinstance(receipt, Message):
        raise MalformedError(f"message {receipt.id} was dequeued without a lease and is already "
                             "deleted: ack, nack and extend work only on leased messages")
    else:
        raise MalformedError(f"{receipt!r} is not a receipt: expected a leased message or a string "
                             "ID:DELIVERY")
    if not all(isinstance(number, int) and 0 <= number <= U64_MAX for number in numbers):
        raise MalformedError(f"{receipt!r} is not a receipt: its numbers are too large")
    return numbers


def parse_receipts(receipts: Receipts) -> list[tuple[int, int]]:
    """One or several; raises MalformedError."""
    receipts = receipt_list(receipts)
    if not isinstance(receipts, list) or not receipts:
        raise MalformedError("expected at least one receipt")
    return [parse_receipt(receipt) for receipt in receipts]


def receipt_list(receipts: Receipts) -> list[Receipt]:
    """One or several, as a list."""
    return [receipts] if isinstance(receipts, (str, tuple, Message)) else receipts


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= len(str(U64_MAX))


def default_consumer() -> str:
    """`host:pid` of this process, which is what others are shown of it."""
    pid = f":{os.getpid()}"
    name = socket.gethostname().encode("utf-8", "surrogateescape")[:CONSUMER_BYTES_MAX - len(pid)]
    return name.decode("utf-8", "ignore") + pid
