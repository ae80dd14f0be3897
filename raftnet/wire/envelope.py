"""The envelope in which a message from SQS keeps its attributes (stored-formats.md, The envelope).

An envelope is MARK, the deduplication id, the trace header, the attributes, and then the body. The
three fields in the middle are *counted*: each follows its length. The attributes are stored in the
same form from which SQS computes their MD5 digest.

Any client can enqueue any bytes, including bytes that begin with MARK. So `unwrap` accepts only
what `wrap` could have written, and treats everything else as a plain body. As a result,
`wrap(unwrap(data)) == data` for all data.
"""

from collections.abc import Mapping
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire.fields import encode_counted, take_counted

MARK = b"\0SQS\xff\x01\r\n"  # SQS forbids byte 0 in bodies
ATTRIBUTES_MAX = 10
# The byte before an attribute's value says which kind of value it is.
_TEXT = b"\1"
_BINARY = b"\2"
_KINDS = {b"String": _TEXT, b"Number": _TEXT, b"Binary": _BINARY}


class Attribute(NamedTuple):
    """A message attribute. Its value is bytes if the type is Binary, and text otherwise."""

    type: str
    value: str | bytes


class Contents(NamedTuple):
    """A message's body, and the values that SQS sends with it."""

    body: bytes
    attributes: Mapping[str, Attribute] = {}
    dedup_id: str = ""
    trace_header: str = ""


def wrap(contents: Contents) -> bytes:
    """Return the bytes to enqueue: an envelope, or the bare body if the other fields are empty."""
    body, attributes, dedup_id, trace_header = contents
    if not (attributes or dedup_id or trace_header):
        return body
    parts = dedup_id.encode(), trace_header.encode(), encode_attributes(attributes)
    return b"".join((MARK, *map(encode_counted, parts), body))


def unwrap(data: bytes) -> Contents:
    """Return the contents of any message. One without an envelope has only a body."""
    if not data.startswith(MARK):
        return Contents(data)
    try:
        dedup_id, offset = take_counted(data, len(MARK))
        trace_header, offset = take_counted(data, offset)
        attributes, offset = take_counted(data, offset)
        if attributes or dedup_id or trace_header:  # `wrap` never makes an empty envelope
            return Contents(
                data[offset:],
                _decode_attributes(attributes),
                dedup_id.decode(),
                trace_header.decode(),
            )
    except MalformedError, UnicodeDecodeError:
        pass
    return Contents(data)  # the data only looks like an envelope


def encode_attributes(attributes: Mapping[str, Attribute]) -> bytes:
    """Return the bytes of the attributes, sorted by name.

    Each attribute has its name, its type, a byte for the kind of value, and the value.
    """
    parts: list[bytes] = []
    for name, (data_type, value) in sorted(attributes.items()):
        if isinstance(value, str):
            kind = _TEXT
            data = value.encode()
        else:
            kind = _BINARY
            data = value
        parts += (
            encode_counted(name.encode()),
            encode_counted(data_type.encode()),
            kind,
            encode_counted(data),
        )
    return b"".join(parts)


def _decode_attributes(data: bytes) -> dict[str, Attribute]:
    """Reverse `encode_attributes`. Raises MalformedError or UnicodeDecodeError."""
    attributes = {}
    offset = 0
    previous_name = b""
    for _ in range(ATTRIBUTES_MAX):
        if offset == len(data):
            break
        name, offset = take_counted(data, offset)
        data_type, offset = take_counted(data, offset)
        kind = data[offset : offset + 1]  # _TEXT or _BINARY
        value, offset = take_counted(data, offset + 1)
        base_type = data_type.partition(b".")[0]  # a type may have a label, as in Number.float
        # The names must be in ascending order, and the kind must fit the type.
        if name <= previous_name or not value or kind != _KINDS.get(base_type):
            raise MalformedError("an attribute of the envelope is damaged")
        if kind == _TEXT:
            attribute = Attribute(data_type.decode(), value.decode())
        else:
            attribute = Attribute(data_type.decode(), value)
        # Only ASCII names are valid. SDKs sort other names in different ways, and the MD5 digest
        # that they check depends on the order.
        attributes[name.decode("ascii")] = attribute
        previous_name = name
    if offset < len(data):
        raise MalformedError(f"the envelope has more than {ATTRIBUTES_MAX} attributes")
    return attributes
