"""Inbox: the job's side of events. The sender's side is in client/calls/workflows.py.

Each event is a key, and each send gives the job's inbox key a new version. The job starts to wait
only if the inbox still has the version at which it read the events. So either the job sees the
event, or the sender sees the job waiting, and wakes it.

The entry of a `receive` is `{"until": deadline}` while it waits. It becomes `{"value": ...}` when
the event arrives, or `{}` after the timeout. In this module, `entry_key` is the name of that entry,
such as "receive payment", and `event_key` is the cluster's key that the sender writes.

An event is *unfit* if its value does not have the type that `receive` expects. Unless the task
catches the TaskError, the job becomes a dead letter, and `reopen` moves the value to the entry
"unfit receive NAME". The user can then redrive the job, and either send the event again or deploy
a corrected type.
"""

import contextlib
import json
from typing import Any, NamedTuple

from raftnet.client.values.events import is_envelope
from raftnet.tasks.calls import Operation, dumps
from raftnet.tasks.serialization import notes, scalars, tagged, values
from raftnet.tasks.workflows.checkpoints import (
    DELAY_MAX_S,
    RENEW_S,
    Checkpoints,
    Conflict,
    Leaving,
    TaskError,
)
from raftnet.tasks.workflows.parts import put
from raftnet.tasks.workflows.runstate import TIME, Pending, TimedOut, is_due

_UNFIT = "unfit "  # the prefix of the entry that keeps an event of the wrong type
_RENEWED = "renewed"  # the entry with the time at which the events were last written again
_CONSUMED = b""  # the value of an event's key once the job has stored the event or a timeout


class _Receive(NamedTuple):
    """One call of `receive`. `name` is the name of its event."""

    entry_key: str
    name: str


class Inbox:
    """The events of one job, during one run. They are cached: set `is_fresh` to False to make the
    next `receive` look for new ones."""

    def __init__(self, store: Checkpoints) -> None:
        self.is_fresh = False
        self._store = store
        self._events: dict[bytes, bytes] = {}  # the values of the events' keys
        self._listed_version: int | None = None  # the inbox's version before the last listing
        self._unfit: dict[BaseException, _Receive] = {}  # failed calls, by their TaskError

    @property
    def is_used(self) -> bool:
        """Whether the job may have keys of events."""
        if self._store.inbox is not None:
            return True
        return any(key.startswith("receive ") for key in self._store.entries)

    @property
    def unchanged(self) -> Operation:
        """The condition that no event has arrived since they were read."""
        return {"kv": self._store.keys.inbox, "version": self._listed_version or 0}

    def refresh(self) -> None:
        """Read the inbox key. If its version has changed, read the events too."""
        store = self._store
        client = store.message.client
        with store.guarded():
            store.inbox = client.kv_get(store.keys.inbox)
            version = 0
            if store.inbox is not None:
                version = store.inbox.version
            if version != self._listed_version:
                listing = client.kv_list(store.keys.events_prefix)
                self._events = {key: value for key, _, value in listing}
        self._listed_version = version
        self.is_fresh = True

    # --- receiving

    def receive(self, entry_key: str, name: str, annotation: Any, deadline: float | None) -> Any:
        """Return the event's value, or Pending. Raises TimedOut, or TaskError for a wrong value."""
        try:
            entry = self._take_event(entry_key, name, deadline)
            if isinstance(entry, Pending):
                return self._retry_unfit_event(entry_key, name, annotation, entry)
            return decode(name, entry, annotation)
        except TaskError as error:
            self._unfit[error] = _Receive(entry_key, name)
            raise

    def _take_event(
        self, entry_key: str, name: str, deadline: float | None
    ) -> dict[str, Any] | Pending:
        """Store the event in its entry, unless an earlier run has, and return that entry. Returns
        Pending if the event has not arrived. Raises TimedOut."""
        store = self._store
        with store.guarded():  # an invalid name rejects the job
            event_key = store.keys.event(name)
        entry = store.entries.get(entry_key)
        # A deploy may have added a timeout to a `receive` that is already waiting without one.
        is_timeout_new = entry == {"until": None} and deadline is not None
        if entry is None or is_timeout_new:
            store.note({entry_key: {"until": deadline}})

        while "until" in store.entries[entry_key]:  # neither a value nor a timeout is stored
            until = store.entries[entry_key]["until"]
            if event_key not in self._events and not self.is_fresh:
                self.refresh()
            data = self._events.get(event_key)
            now = store.now()
            if data is None and not is_due(until, now):
                return Pending(until or now + DELAY_MAX_S, event=name)
            try:
                self._store_outcome(entry_key, name, event_key, data)
            except Conflict:  # the event has arrived just before the timeout was stored
                self._listed_version = None  # the next iteration must list the events
                self.is_fresh = False

        entry = store.entries[entry_key]
        if "value" not in entry:
            raise TimedOut(
                f"the event {name!r} did not arrive in time: catch TimeoutError to "
                "continue without it"
            )
        return entry

    def _store_outcome(
        self, entry_key: str, name: str, event_key: bytes, data: bytes | None
    ) -> None:
        """Store the event's data, or the timeout if `data` is None. The event's key is emptied but
        stays, so that later senders are refused. Raises Conflict if the event arrives before the
        timeout is stored."""
        entry = {}
        if data:  # a key that is already _CONSUMED has no value, so it counts as a timeout
            entry = _entry_for(name, data)
        condition = None
        if data is None:
            condition = {"kv": event_key, "absent": True}
        self._store.save({entry_key: entry}, put(event_key, _CONSUMED), when=condition)
        self._events[event_key] = _CONSUMED

    def reopen(self, error: BaseException) -> None:
        """If an unfit event has caused `error`, which fails the job, undo its `receive`: move the
        value to the `unfit` entry, and delete the event's key. After a redrive, the job then waits
        again, and the event can be sent again."""
        if isinstance(error, BaseExceptionGroup):
            for member in error.exceptions:
                self.reopen(member)
        elif isinstance(error, TaskError) and error in self._unfit:
            store = self._store
            entry_key, name = self._unfit.pop(error)
            with contextlib.suppress(Leaving):  # the write has failed, but so has the job
                changes = {
                    entry_key: None,
                    TIME + entry_key: None,
                    _UNFIT + entry_key: store.entries.get(entry_key),
                }
                store.save(changes, {"delete": store.keys.event(name)})

    def _retry_unfit_event(
        self, entry_key: str, name: str, annotation: Any, pending: Pending
    ) -> Any:
        """If an earlier run has received an unfit value for this event, try that value again,
        because a deploy may have corrected `annotation`. If it fits now, store it as received and
        return it. Otherwise return `pending`, so that the job waits for a new event."""
        entry = self._store.entries.get(_UNFIT + entry_key, {})
        if "value" not in entry:
            return pending
        event_key = self._store.keys.event(name)
        try:
            value = decode(name, entry, annotation)
            self._store.save(
                {entry_key: entry, _UNFIT + entry_key: None},
                put(event_key, _CONSUMED),
                when={"kv": event_key, "absent": True},
            )
        except TaskError, Conflict:
            # TaskError: the value still does not fit. Conflict: a new event has just arrived, and
            # the next check takes that one instead.
            return pending
        self._events[event_key] = _CONSUMED
        return value

    # --- at the end of a run

    def has_any(self, names: list[str]) -> bool:
        """Return whether one of these events is known to have arrived."""
        return any(self._store.keys.event(name) in self._events for name in names)

    def announce(self, names: list[str]) -> list[Operation]:
        """Return the operations that tell senders which events must wake the job."""
        store = self._store
        if not names and store.inbox is None:
            return []
        # `id` makes the value differ from that of any other delivery. By `attempts`, a sender tells
        # this wait from the backoff after a later failure, which it must not end.
        state = {
            "id": store.message.delivery,
            "waits": names,
            "attempts": store.message.deliveries - 1,
        }
        return [put(store.keys.inbox, dumps(state))]

    def renew(self) -> None:
        """Write the events again once a day, so that they do not expire before the job ends."""
        store = self._store
        if self.is_used and store.now() - store.entries.get(_RENEWED, 0) > RENEW_S:
            self.refresh()
            store.execute_all(put(key, value) for key, value in self._events.items())
            store.note({_RENEWED: int(store.now())})

    def deletes(self) -> list[Operation]:
        """Return the operations that delete the inbox and all events. Send them with the condition
        `unchanged`, or a new event may be left behind."""
        self.refresh()
        return [{"delete": key} for key in (self._store.keys.inbox, *self._events)]


# --- the JSON of an event


def encode(name: str, value: object, is_typed: bool = True) -> bytes:
    """Return the JSON of an event. Raises TypeError.

    If JSON loses something of the value, a note carries that (serialization/notes.py). Both then
    go into an *envelope*: `{"value": ..., "raftnet_notes": ...}`."""
    subject = f"the event {name!r:.100}"
    if is_typed:
        data, note = values.encode_by_class(value, subject)
    else:
        note = {}
        data = tagged.encode(value, subject, note)
    if note or is_envelope(data):  # a value that looks like an envelope needs a real one
        return dumps({"value": data, notes.FIELD: notes.pack(note)})
    return dumps(data)


def decode(name: str, entry: dict[str, Any], annotation: Any) -> Any:
    """Return the value of a received event. Raises TaskError."""
    subject = f"the event {name!r}"
    try:
        data = entry["value"]
        if "text" in entry:  # the original JSON, with the exact digits of its numbers
            data = scalars.loads(entry["text"])
        note = notes.unpack(entry.get(notes.FIELD))
        if note == notes.TAGGED:
            value = tagged.decode(data, subject)
            if annotation is Any:
                return value
            # `receive` names a type, so convert the value as if a typed app had sent it.
            data, note = values.encode_by_class(value, subject)
        return values.decode(data, annotation, subject, note, values.READING_STORED)
    except TypeError as error:
        raise TaskError(str(error)) from None


def _entry_for(name: str, data: bytes) -> dict[str, Any]:
    """Parse an event's data, and return the entry that stores it. Raises TaskError for invalid
    JSON, which is possible because any program may have sent the event."""
    try:
        text = data.decode(json.detect_encoding(data), "surrogatepass")
        parsed = scalars.loads(text)
        has_envelope = is_envelope(parsed)
        fields = parsed if has_envelope else {"value": parsed}
        entry = {field: values.decode(value, Any, "its value") for field, value in fields.items()}
    except (TypeError, ValueError, RecursionError) as error:
        raise TaskError(f"the event {name!r} is not valid JSON: {error}") from None
    if not has_envelope and scalars.has_json_number(parsed):
        entry["text"] = text  # keeps the digits that a float would lose
    return entry
