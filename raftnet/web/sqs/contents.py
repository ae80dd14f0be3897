"""The rules for message bodies and message attributes, their JSON form, and their MD5 digests.

The cluster stores a message as plain bytes. A message's attributes are put into those bytes,
before its body, in an *envelope* (wire/envelope.py).
"""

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
_find_forbidden_character = re.compile("[\0-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]").search
# SDKs agree on the order of names, which their digests depend on, only below U+D800.
_is_attribute_name = re.compile(
    r"(?=[\0-\ud7ff]{1,256}\Z)(?!aws\.|amazon\.)[\w-]+(\.[\w-]+)*", re.IGNORECASE
).fullmatch
_is_data_type = re.compile(r"(?=.{1,256}\Z)(String|Number|Binary)(\..+)?").fullmatch
_match_number = re.compile(
    r"(?=.{1,256}\Z)[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]{1,4})?"
).fullmatch
# The limits of a Number attribute: its significant digits, and its magnitude.
_DIGITS_MAX = 38
_NUMBER_MIN = Decimal("1e-128")
_NUMBER_MAX = Decimal("1e126")


def checked_text(text: str, subject: str, code: str = "InvalidParameterValue") -> str:
    """Return the text, or raise SqsError if it has a character that SQS does not allow.

    `subject` names the text in the error, and `code` is the error's code.
    """
    match = _find_forbidden_character(text)
    if match:
        raise SqsError(
            code,
            f"{subject} has the character U+{ord(match[0]):04X}, which SQS does "
            "not allow: encode it in base64",
        )
    return text


def as_text(body: bytes) -> str | None:
    """Return a message's body as text, or None if it is empty or not text that SQS allows."""
    try:
        text = body.decode()
    except UnicodeDecodeError:
        return None
    if not text or _find_forbidden_character(text):
        return None
    return text


def read_attributes(message: Fields) -> dict[str, Attribute]:
    """Return the MessageAttributes of a message that is sent. Raises SqsError."""
    given = message.mapping("MessageAttributes", dict)
    if len(given) > ATTRIBUTES_MAX:
        raise invalid(f"a message can have at most {ATTRIBUTES_MAX} attributes, not {len(given)}")
    for name in given:
        if not _is_attribute_name(name):
            raise invalid(
                f"the attribute name {shown(name)} must have 1 to 256 letters, "
                "digits, hyphens, underscores and single inner dots, and must not start "
                "with AWS. or Amazon."
            )
    return {name: _read_attribute(name, Fields(value)) for name, value in given.items()}


def as_stored(attributes: Mapping[str, Attribute]) -> dict[str, Attribute]:
    """Return the attributes with percent-encoded names, because an envelope allows only ASCII."""
    return {quote(name): attribute for name, attribute in attributes.items()}


def as_sent(attributes: Mapping[str, Attribute]) -> dict[str, Attribute]:
    """Return an envelope's attributes with their original names, undoing the percent-encoding."""
    decoded = {}
    for name, attribute in attributes.items():
        if "%" in name:
            unquoted = unquote(name)
            # A non-SQS client may have written any name. Decode it only if SQS allows the result.
            if _is_attribute_name(unquoted):
                name = unquoted
        decoded[name] = attribute
    return decoded


def read_trace_header(message: Fields) -> str:
    """Return the AWSTraceHeader of a message that is sent, or "" if it has none.

    This is the only system attribute that can be sent. Raises SqsError.
    """
    header = ""
    for name, value in message.mapping("MessageSystemAttributes", dict).items():
        if name != TRACE_HEADER or value.get("DataType") != "String":
            raise invalid(
                f"MessageSystemAttributes can only have {TRACE_HEADER}, with the "
                f"DataType String; use MessageAttributes for {shown(name)}"
            )
        header = str(_read_attribute(name, Fields(value)).value)
    if len(header) > _TRACE_HEADER_LENGTH_MAX:
        raise invalid(
            f"{TRACE_HEADER} can have at most {_TRACE_HEADER_LENGTH_MAX} characters, not "
            f"{len(header)}"
        )
    return header


def trace_header_in(headers: Mapping[str, str]) -> str:
    """Return the trace header of an HTTP request, or "" if it has none that can be stored."""
    header = headers.get("x-amzn-trace-id", "")
    if len(header) <= _TRACE_HEADER_LENGTH_MAX and header.isascii() and header.isprintable():
        return header
    return ""


def _read_attribute(name: str, fields: Fields) -> Attribute:
    """Check the JSON form of a message attribute, and return the attribute. Raises SqsError."""
    subject = f"the attribute {name}"
    data_type = checked_text(fields.optional("DataType", str) or "", subject)
    if not _is_data_type(data_type):
        raise invalid(
            f"the DataType of {subject} must be String, Number or Binary, optionally "
            f"with a dot and a label, not {shown(data_type)}"
        )
    is_binary = data_type.startswith("Binary")
    if is_binary:
        value_field = "BinaryValue"
        unused_field = "StringValue"
    else:
        value_field = "StringValue"
        unused_field = "BinaryValue"
    text = fields.optional(value_field, str)
    other_values = (
        fields.optional(unused_field, str),
        fields.texts("StringListValues"),
        fields.texts("BinaryListValues"),
    )
    if not text or any(other_values):
        raise invalid(f"{subject} must have a {value_field} that is not empty, and no other value")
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
    """Return whether the text is a number within the limits of a Number attribute."""
    match = _match_number(text)
    if match is None:
        return False
    significant_digits = match[1].replace(".", "").strip("0")  # match[1] has no sign or exponent
    if not significant_digits:  # the number is zero
        return True
    if len(significant_digits) > _DIGITS_MAX:
        return False
    return _NUMBER_MIN <= Decimal(text).copy_abs() <= _NUMBER_MAX


def attribute_object(attribute: Attribute) -> Object:
    """Return an attribute in its JSON form."""
    data_type, value = attribute
    if isinstance(value, str):
        return {"DataType": data_type, "StringValue": value}
    return {"DataType": data_type, "BinaryValue": base64.b64encode(value).decode()}


def attributes_size(attributes: Mapping[str, Attribute]) -> int:
    """Return the bytes that attributes count towards the size of their message."""
    size = 0
    for name, (data_type, value) in attributes.items():
        size += len(name.encode()) + len(data_type.encode())
        if isinstance(value, str):
            size += len(value.encode())
        else:
            size += len(value)
    return size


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
