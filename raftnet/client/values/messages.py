"""Messages, keys and counts as calls return them."""

from dataclasses import dataclass
from functools import cached_property
from itertools import starmap
from typing import Any, NamedTuple

from raftnet.client.values.payloads import read_json
from raftnet.errors import MalformedError
from raftnet.wire import commands, envelope, kvcommands, messagecommands
from raftnet.wire.commands import Status
from raftnet.wire.listings import Counts, Listed


@dataclass(slots=True)
class Message:
    """One message of a queue. Only a lease reports `group`; after a dequeue it is always None."""

    id: int
    data: bytes
    group = None

    @property
    def text(self) -> str:
        """The message as UTF-8; bytes that are none become lone surrogates (surrogateescape)."""
        return self.data.decode("utf-8", "surrogateescape")

    def json(self) -> Any:
        """What the message says as JSON; raises MalformedError."""
        return read_json(self.data, f"message {self.id}")


def unwrap_sqs(message: Message | bytes) -> envelope.Contents:
    """Return the body and the attributes of a message that was sent through SQS.

    SQS stores attributes in an envelope before the body, and `message.data` has all of those
    bytes. Any other message is returned as the body, with no attributes."""
    data = message.data if isinstance(message, Message) else message
    if not isinstance(data, bytes):
        raise MalformedError(f"unwrap_sqs takes a Message or its bytes, not {type(data).__name__}")
    found = envelope.unwrap(data)
    return found._replace(attributes=dict(found.attributes))    # the default is a shared dict


class KeyItem(kvcommands.KvItem):
    """A key's state: version, expiry (replicated ms, 0: never) and value, which is bytes."""

    __slots__ = ()

    @property
    def text(self) -> str:
        """The value as UTF-8, as that of a message."""
        return self.value.decode("utf-8", "surrogateescape")

    def json(self) -> Any:
        """What the value says as JSON; raises MalformedError."""
        return read_json(self.value, "the value")


class ListedKey(NamedTuple):
    """A key of a listing, as the named tuple (`key`, `version`, `value`). The key and the value are
    bytes. As for a KeyItem, `text` and `json()` decode the value."""

    key: bytes
    version: int
    value: bytes

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode("utf-8", "surrogateescape")

    def json(self) -> Any:
        """Return the value, decoded as JSON. Raises MalformedError if it is not JSON."""
        return read_json(self.value, "the value")


class KeyPage(NamedTuple):
    """The result of Client.kv_page, as the named tuple (`has_more`, `items`). `has_more` says
    whether more keys follow, and `items` is a list of ListedKey."""

    has_more: bool
    items: list[ListedKey]


class QueueSize(NamedTuple):
    """The ready messages of a queue, and their bytes. It is false if no message is ready, even if
    others are leased or delayed: Queue.describe counts those."""

    messages: int
    bytes: int

    def __bool__(self) -> bool:
        return self.messages > 0


class Enqueued(list[int]):
    """The ids of messages; `duplicates` are the places, from 0, of those that were there before."""

    def __init__(self, found: list[tuple[int, bool]], new_ids: range = range(0)):
        super().__init__(new_ids or (message_id for message_id, _ in found))
        self.duplicates = [place for place, (_, duplicate) in enumerate(found) if duplicate]


class Purged(int):
    """How many messages were removed. `left`: how many are there that one purge did not reach."""

    left: int

    def __new__(cls, removed: int, left: int = 0):
        made = super().__new__(cls, removed)
        made.left = left
        return made


type _Row = Listed      # evaluated late, so that an enqueue need not load the listings


class MessagePage(list[_Row]):
    """Listed messages. `after` is the cursor for the next page, or None at the end. `counts` has
    the number of all messages of the queue in each state. Its `scheduled` includes the `waiting`
    messages, which `by_state` counts separately."""

    after: str | None = None
    waiting = 0

    @cached_property
    def counts(self) -> Counts:
        """The number of the queue's messages in each state."""
        return Counts()

    @property
    def by_state(self) -> dict[str, int]:
        """The fields of `counts`, and "waiting". Each message is counted once."""
        return self.counts._asdict() | {"scheduled": self.counts.scheduled - self.waiting,
                                        "waiting": self.waiting}


class IdOutcomes(dict[int, str]):
    """The outcome of a cancel or promote for each message id: "cancelled", "stopping" or
    "promoted", or else the reason: "unknown", "leased", "ready" or "behind"."""

    @property
    def failed(self) -> list[int]:
        """The ids of the messages that were not cancelled or promoted."""
        return [number for number, word in self.items()
                if word not in ("cancelled", "stopping", "promoted")]


def read_id_outcomes(ids: list[int], done: str, _: int, payload: bytes) -> IdOutcomes:
    """Decode the result of a CANCEL_MESSAGES or PROMOTE. `done` is the word for success."""
    outcomes = messagecommands.decode_id_outcomes(payload)
    if len(outcomes) != len(ids):
        raise MalformedError(f"the reply has {len(outcomes)} outcomes for {len(ids)} ids")
    return IdOutcomes({number: outcome.name.lower() if outcome else done
                       for number, outcome in zip(ids, outcomes)})


def read_ids(payload: bytes, count: int) -> range:
    """The ids of `count` messages from an ENQUEUE's result; raises MalformedError."""
    first = commands.decode_enqueue_result(payload)
    return range(first, first + count)


def read_messages(status: int, payload: bytes) -> list[Message]:
    """The messages of a DEQUEUE's or PEEK's result, [] where there were none."""
    if status != Status.OK:
        return []
    return list(starmap(Message, commands.decode_messages(payload)))
