"""Decoding the documents' examples down to their last field, and encoding them again."""

from raftnet.raft.entry import EntryKind, decode_entry, encode_entry
from raftnet.storage import metafile
from raftnet.wire import commands, frames, requests, transactions
from raftnet.wire.commands import Status
from raftnet.wire.frames import FrameReader, Kind
from raftnet.wire.operations import Operation
from tests.wire.document import DOCUMENT, fill
from tests.wire.layouts import LAYOUTS


def frame_again(data: bytes) -> bytes:
    """A frame, decoded down to its last command and entry, and encoded again."""
    reader = FrameReader()
    ((kind, request_id, body),) = reader.feed(data)
    assert reader.error is None and not reader.held, "one whole frame"
    if kind in (Kind.REQUEST, Kind.REPLY):
        body = BODIES[kind](body)
    elif kind == Kind.READ:
        local, command = requests.decode_read(body)
        body = requests.encode_read(local, b"".join(commands_again(command, 0)))
    elif kind == Kind.LOG_REPLY:
        layout = LAYOUTS["LOG_REPLY",]
        for entry in layout.decode(body)["entries"]:
            assert entry_again(entry) == entry
        body = layout.again(body)
    elif kind in (Kind.STATUS, Kind.MEMORY):
        assert not body
    else:
        heading = "HELLO" if kind == Kind.HELLO_REPLY else Kind(kind).name
        body = LAYOUTS[heading,].again(body)
    return frames.encode_frame(kind, request_id, body)


def commands_again(body: bytes, offset: int) -> list[bytes]:
    """The commands from `offset` on, each decoded and encoded again."""
    found = []
    for command in commands.split_commands(body, offset):
        operation = Operation(command[0])
        if operation == Operation.EXECUTE:
            inner = [len(c).to_bytes(4, "big") + c for c in commands.decode_execute(command)]
            found.append(commands.encode_execute(commands_again(b"".join(inner), 0)))
        elif operation == Operation.TRANSACT:
            conditions, inner = transactions.decode_transact(command)
            pieces = [len(c).to_bytes(4, "big") + c for c in inner]
            found.append(
                transactions.encode_transact(conditions, commands_again(b"".join(pieces), 0))
            )
        elif operation in (Operation.CLOSE, Operation.TIME, Operation.SHARDS):
            found.append(len(command).to_bytes(4, "big") + command)
        else:
            heading = DOCUMENT.same.get(operation.name, operation.name)
            arguments = LAYOUTS[heading,].again(command[1:])
            found.append((1 + len(arguments)).to_bytes(4, "big") + command[:1] + arguments)
    return found


def result_again(operation: str, data: bytes) -> bytes:
    """The result of that operation, decoded down to its payload, and encoded again."""
    status, payload = Status(data[4]), data[5:]
    heading = f"{operation} " + {Status.CONFLICT: "conflict"}.get(status, "result")
    heading = DOCUMENT.same.get(heading, heading)
    if payload:
        payload = LAYOUTS[heading,].again(payload)
    return (1 + len(payload)).to_bytes(4, "big") + bytes((status,)) + payload


def request_again(body: bytes) -> bytes:
    """A REQUEST's body. One example says more commands than it has, and is refused for that."""
    session, first, acknowledged, count = requests.decode_request_head(body)
    found = commands_again(body, requests.REQUEST_HEAD_BYTES)
    head = requests.encode_request(session, first, acknowledged, [b""] * count)
    return head + b"".join(found)


def entry_again(data: bytes) -> bytes:
    """An entry and what is in it."""
    entry = decode_entry(data)
    payload = entry.payload
    if entry.kind == EntryKind.BATCH:
        stamp = commands.batch_stamp(payload)
        payload = commands.encode_batch(
            stamp, [request_again(body) for body in commands.decode_batch(payload)]
        )
    elif entry.kind == EntryKind.MEMBERSHIP:
        payload = LAYOUTS["Membership",].again(payload)
    return encode_entry(entry.index, entry.term, entry.kind, payload).data


def identity_again(data: bytes) -> bytes:
    """An identity, by the document's own table."""
    values = metafile.decode_identity(data, "")._asdict()
    layout = LAYOUTS["Identity",]
    return layout.seal(fill(DOCUMENT.layouts()["Identity"], {**layout.given, **values})[0])


BODIES = {Kind.REQUEST: request_again, Kind.REPLY: LAYOUTS["REPLY", "ENQUEUED"].again}
FILE_LAYOUTS = {
    "entry": "Entry",
    "identity": "Identity",
    "slot": "Meta slot",
    "log": "Log header",
    "record": "Record",
}
FILES_AGAIN = {
    "entry": entry_again,
    "identity": identity_again,
    "slot": LAYOUTS["Meta slot",].again,
    "log": LAYOUTS["Log header",].again,
    "record": LAYOUTS["Record",].again,
}
