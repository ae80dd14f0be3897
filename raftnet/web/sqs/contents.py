"""The rules for message bodies and message attributes, their JSON form, and their MD5 digests."""

import base64
import hashlib
import re
from collections.abc import Mapping
from decimal import Decimal
from urllib.parse import quote, unquote

from raftnet.web.sqs.errors import SqsError, invalid, shown
from raftnet.web.sqs.fields import Fields, Object
from raftnet.wire.envelope import ATTRIBUTES_MAX, Attribute, encode_attributes

TRACE_HEADER = "AWSTraceHeader"
_TRACE_HEADER_LENGTH_MAX = 8 * 1024  # it does not count towards the size of its message
_FORBIDDEN = re.compile("[\0-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]").search
# SDKs agree on the order of names, which their digests depend on, only below U+D800.
_NAME = re.compile(
    r"(?=[\0-\ud7ff]{1,256}\Z)(?!aws\.|amazon\.)[\w-]+(\.[\w-]+)*", re.IGNORECASE
).fullmatch
_TYPE = re.compile(r"(?=.{1,256}\Z)(String|Number|Binary)(\..+)?").fullmatch
_NUMBER = re.compile(
    r"(?=.{1,256}\Z)[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]{1,4})?"
).fullmatch
_DIGITS_MAX, _NUMBER_MIN, _NUMBER_MAX = 38, Decimal("1e-128"), Decimal("1e126")


def checked_text(text: str, subject: str, code: str = "InvalidParameterValue") -> str:
    """Return the text, or raise SqsError if it has a character that SQS does not allow."""
    if match := _FORBIDDEN(text):
        raise SqsError(
            code,
            f"{subject} has the character U+{ord(match[0]):04X}, which SQS does "
            "not allow: encode it in base64",
        )
    return text


def as_text(body: bytes) -> str | None:
    """Return a message's body as text, or None if SQS does not allow it."""
    try:
        text = body.decode()
    except UnicodeDecodeError:
        return None
    return text if text and not _FORBIDDEN(text) else None


def read_attributes(message: Fields) -> dict[str, Attribute]:
    """Return the MessageAttributes of a message that is sent. Raises SqsError."""
    given = message.mapping("MessageAttributes", dict)
    if len(given) > ATTRIBUTES_MAX:
        raise invalid(f"a message can have at most {ATTRIBUTES_MAX} attributes, not {len(given)}")
    for name in given:
        if not _NAME(name):
            raise invalid(
                f"the attribute name {shown(name)} must have 1 to 256 letters, "
                "digits, hyphens, underscores and single inner dots, and must not start "
                "with AWS. or Amazon."
            )
    return {name: _read_attribute(name, Fields(value)) for name, value in given.items()}


def as_stored(attributes: Mapping[str, Attribute]) -> dict[str, Attribute]:
    """Return the attributes with percent-encoded names, because an envelope has only ASCII ones."""
    return {quote(name): attribute for name, attribute in attributes.items()}


def as_sent(attributes: Mapping[str, Attribute]) -> dict[str, Attribute]:
    """Return the attributes of an envelope with the names that they were sent with."""
    return {
        sent if "%" in name and _NAME(sent := unquote(name)) else name: attribute
        for name, attribute in attributes.items()
    }


def read_trace_header(message: Fields) -> str:
    """Return the only system attribute that can be sent, or "". Raises SqsError."""
    found = ""
    for name, value in message.mapping("MessageSystemAttributes", dict).items():
        if name != TRACE_HEADER or value.get("DataType") != "String":
            raise invalid(
                f"MessageSystemAttributes can only have {TRACE_HEADER}, with the "
                f"DataType String; use MessageAttributes for {shown(name)}"
            )
        found = str(_read_attribute(name, Fields(value)).value)
    if len(found) > _TRACE_HEADER_LENGTH_MAX:
        raise invalid(
            f"{TRACE_HEADER} can have at most {_TRACE_HEADER_LENGTH_MAX} characters, not "
            f"{len(found)}"
        )
    return found


def trace_header_in(headers: Mapping[str, str]) -> str:
    """Return the trace header of an HTTP request, or "" if it has none that can be stored."""
    found = headers.get("x-amzn-trace-id", "")
    is_valid = len(found) <= _TRACE_HEADER_LENGTH_MAX and found.isascii() and found.isprintable()
    return found if is_valid else ""


def _read_attribute(name: str, fields: Fields) -> Attribute:
    subject = f"the attribute {name}"
    data_type = checked_text(fields.optional("DataType", str) or "", subject)
    if not _TYPE(data_type):
        raise invalid(
            f"the DataType of {subject} must be String, Number or Binary, optionally "
            f"with a dot and a label, not {shown(data_type)}"
        )
    is_binary = data_type.startswith("Binary")
    wanted, other = ("BinaryValue", "StringValue") if is_binary else ("StringValue", "BinaryValue")
    text = fields.optional(wanted, str)
    others = (
        fields.optional(other, str),
        fields.texts("StringListValues"),
        fields.texts("BinaryListValues"),
    )
    if not text or any(others):
        raise invalid(f"{subject} must have a {wanted} that is not empty, and no other value")
    if is_binary:
        try:
            return Attribute(data_type, base64.b64decode(text, validate=True))
        except ValueError:
            raise invalid(f"the BinaryValue of {subject} must be base64") from None
    if data_type.startswith("Number") and not _is_number(text):
        raise invalid(
            f"{subject} must be a number with at most {_DIGITS_MAX} digits, and a "
            f"magnitude from 1e-128 to 1e126, not {shown(text)}"
        )
    return Attribute(data_type, checked_text(text, subject))


def _is_number(text: str) -> bool:
    match = _NUMBER(text)
    if match is None:
        return False
    digits = match[1].replace(".", "").strip("0")
    return not digits or (
        len(digits) <= _DIGITS_MAX and _NUMBER_MIN <= Decimal(text).copy_abs() <= _NUMBER_MAX
    )


def attribute_object(attribute: Attribute) -> Object:
    """Return an attribute in its JSON form."""
    data_type, value = attribute
    if isinstance(value, str):
        return {"DataType": data_type, "StringValue": value}
    return {"DataType": data_type, "BinaryValue": base64.b64encode(value).decode()}


def attributes_size(attributes: Mapping[str, Attribute]) -> int:
    """Return the bytes that attributes count towards the size of their message."""
    return sum(
        len(name.encode())
        + len(data_type.encode())
        + len(value.encode() if isinstance(value, str) else value)
        for name, (data_type, value) in attributes.items()
    )


def content_id(body: bytes) -> str:
    """Return the deduplication id that ContentBasedDeduplication gives a message."""
    return hashlib.sha256(body).hexdigest()


def sequence_number(message_id: int) -> str:
    """Return the SequenceNumber of a message in a FIFO queue."""
    return f"{message_id:020}"


def md5(data: bytes) -> str:
    """Return the digest with which SDKs check a body."""
    return hashlib.md5(data, usedforsecurity=False).hexdigest()


def attributes_md5(attributes: Mapping[str, Attribute]) -> str:
    """Return the digest with which SDKs check attributes."""
    return md5(encode_attributes(attributes))
