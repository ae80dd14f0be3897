"""Inbox: the job's side of events. The sender's side is in client/calls/workflows.py.

Each event is a key, and each send gives the job's inbox key a new version. The job starts to wait
only if the inbox still has the version at which it read the events. So either the job sees the
event, or the sender sees the job waiting, and wakes it.
"""

import contextlib
import json
from typing import Any

from raftnet.tasks.calls import Operation, dumps
from raftnet.tasks.serialization import notes, scalars, values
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

_UNFIT = "unfit "       # the prefix of an entry


class Inbox:
    """The events of one job, during one run. Set `is_fresh` to False to see newer ones."""

    def __init__(self, store: Checkpoints) -> None:
        self.is_fresh = False
        self._store = store
        self._events: dict[bytes, bytes] = {}       # by key; empty if read or timed out
        self._listed: int | None = None             # the inbox's version before the last listing
        self._unfit: dict[BaseException, tuple[str, str]] = {}      # the key and name, by error

    @property
    def is_used(self) -> bool:
        """Whether the job may have keys of events."""
        return self._store.inbox is not None or any(
            name.startswith("receive ") for name in self._store.entries)

    @property
    def unchanged(self) -> Operation:
        """The condition that no event has arrived since they were read."""
        return {"kv": self._store.keys.inbox, "version": self._listed or 0}

    def refresh(self) -> None:
        """Read the events, if there are new ones."""
        store = self._store
        with store.guarded():
            store.inbox = store.message.client.kv_get(store.keys.inbox)
            if (version := store.inbox.version if store.inbox else 0) != self._listed:
                self._events = {key: value for key, _, value
                                in store.message.client.kv_list(store.keys.events_prefix)}
        self._listed, self.is_fresh = version, True

    def receive(self, key: str, name: str, annotation: Any, end: float | None) -> Any:
        """Return the event's value, or Pending. Raises TimedOut, or TaskError for a wrong value."""
        try:
            entry = self._entry_of(key, name, end)
            if isinstance(entry, Pending):
                return self._reconsider(key, name, annotation, entry)
            return decode(name, entry, annotation)
        except TaskError as error:
            self._unfit[error] = key, name
            raise

    def reopen(self, error: BaseException) -> None:
        """If a wrong value has failed the job, let it wait for that event again after a redrive."""
        if isinstance(error, BaseExceptionGroup):
            for member in error.exceptions:
                self.reopen(member)
        elif isinstance(error, TaskError) and error in self._unfit:
            store = self._store
            key, name = self._unfit.pop(error)
            with contextlib.suppress(Leaving):
                store.save({key: None, TIME + key: None, _UNFIT + key: store.entries.get(key)},
                           {"delete": store.keys.event(name)})

    def _reconsider(self, key: str, name: str, annotation: Any, pending: Pending) -> Any:
        """Return the value that was wrong before a redrive, if a deploy has made it fit."""
        entry = self._store.entries.get(_UNFIT + key, {})
        if "value" not in entry:
            return pending
        event = self._store.keys.event(name)
        try:
            value = decode(name, entry, annotation)
            self._store.save({key: entry, _UNFIT + key: None}, put(event, b""),
                             when={"kv": event, "absent": True})
        except (TaskError, Conflict):
            return pending
        self._events[event] = b""
        return value

    def _entry_of(self, key: str, name: str, end: float | None) -> Any:
        """Return the event's entry for `decode`, or Pending. Raises TimedOut."""
        store = self._store
        with store.guarded():
            event = store.keys.event(name)
        entry = store.entries.get(key)
        if entry is None or entry == {"until": None} and end is not None:
            store.note({key: {"until": end}})
        while "until" in (entry := store.entries[key]):
            if event not in self._events and not self.is_fresh:
                self.refresh()
            data, now = self._events.get(event), store.now()
            if data is None and not is_due(entry["until"], now):
                return Pending(entry["until"] or now + DELAY_MAX_S, event=name)
            try:        # the empty key makes later senders fail
                store.save({key: _entry(name, data) if data else {}}, put(event, b""),
                           when={"kv": event, "absent": True} if data is None else None)
                self._events[event] = b""
            except Conflict:
                self._listed, self.is_fresh = None, False
        if "value" not in entry:
            raise TimedOut(f"the event {name!r} did not arrive in time: catch TimeoutError to "
                           "continue without it")
        return entry

    def has_any(self, names: list[str]) -> bool:
        """Return whether one of these events is known to have arrived."""
        return any(self._store.keys.event(name) in self._events for name in names)

    def announce(self, names: list[str]) -> list[Operation]:
        """Return the operations that tell senders which events must wake the job."""
        store = self._store
        if not names and store.inbox is None:
            return []
        return [put(store.keys.inbox, dumps({"id": store.message.delivery, "waits": names,
                                             "attempts": store.message.deliveries - 1}))]

    def renew(self) -> None:
        """Keep the events of a job that lives longer than their keys."""
        store = self._store
        if self.is_used and store.now() - store.entries.get("renewed", 0) > RENEW_S:
            self.refresh()
            store.execute_all(put(key, value) for key, value in self._events.items())
            store.note({"renewed": int(store.now())})

    def deletes(self) -> list[Operation]:
        """Return the operations that delete all events, if the inbox is `unchanged`."""
        self.refresh()
        return [{"delete": key} for key in (self._store.keys.inbox, *self._events)]


def encode(name: str, value: object) -> bytes:
    """Return the JSON of an event, in an envelope if it has notes. Raises TypeError."""
    data, note = values.encode_by_class(value, f"the event {name!r:.100}")
    return dumps({"value": data, notes.FIELD: notes.pack(note)} if note or _is_envelope(data)
                 else data)


def decode(name: str, entry: dict[str, Any], annotation: Any) -> Any:
    """Return the value of a received event. Raises TaskError."""
    try:
        return values.decode(scalars.loads(entry["text"]) if "text" in entry else entry["value"],
                             annotation, f"the event {name!r}",
                             notes.unpack(entry.get(notes.FIELD)), values.READING_STORED)
    except TypeError as error:
        raise TaskError(str(error)) from None


def _is_envelope(data: Any) -> bool:
    return type(data) is dict and data.keys() == {"value", notes.FIELD}


def _entry(name: str, data: bytes) -> dict[str, Any]:
    try:
        found = scalars.loads(text := data.decode(json.detect_encoding(data), "surrogatepass"))
        entry = found if _is_envelope(found) else {"value": found}
        entry = {field: values.decode(each, Any, "its value") for field, each in entry.items()}
    except (TypeError, ValueError, RecursionError) as error:
        raise TaskError(f"the event {name!r} is not valid JSON: {error}") from None
    return entry | {"text": text} if len(entry) == 1 and scalars.has_number(found) else entry
