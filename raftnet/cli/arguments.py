"""The kinds of arguments that mqclient and the tools take, as functions for argparse.

Rules: each takes the text and gives the value, or raises ArgumentTypeError, whose text is shown.
"""

import argparse
import re
import sys

from raftnet import CLIENT_NAME
from raftnet.client.admin.changes import is_node_id
from raftnet.client.values.checks import COUNT_MAX, bounded_milliseconds, reason_text
from raftnet.client.values.receipts import format_receipt, parse_receipt
from raftnet.client.values.statuses import LIMIT_MEANING
from raftnet.errors import MalformedError
from raftnet.input.addresses import AROUND, INVISIBLE, QUOTES, read_address, read_addresses
from raftnet.input.messageuuids import id_in_uuid
from raftnet.input.paths import read_path
from raftnet.input.plaintext import checked_encoding
from raftnet.input.quantities import read_size, read_time, read_whole
from raftnet.input.quoting import shown
from raftnet.input.redaction import hide_tokens
from raftnet.limits import MachineConfig, WireConfig
from raftnet.security.credentials import is_url
from raftnet.wire.requests import INTERNAL_SESSION, NO_SESSION, SESSION_BYTES

SEQUENCE_MAX = 2 ** 64 - 1
CHECKSUM_DIGITS = 8
_COPIED = str.maketrans("", "", QUOTES + INVISIBLE)


class Literal(str):
    """A word that stood behind --: it means what it says, also where it says -."""


class Unsaid(int):
    """A default value, as opposed to a number that the user typed."""


def mark_literals(words: list[str]) -> list[str]:
    """The same words, those behind the first -- as Literal."""
    if "--" not in words:
        return words
    place = words.index("--") + 1
    return words[:place] + [Literal(word) for word in words[place:]]


def means_stdin(word: str) -> bool:
    """Whether it is a - that was not given behind --."""
    return word == "-" and not isinstance(word, Literal)


def server_list(text: str) -> list[str]:
    """Addresses with commas between them."""
    try:
        return read_addresses(text)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def servers(text: str) -> list[str] | str:
    """Addresses, or a URL. A URL, even a damaged one, stays text and is checked later."""
    try:
        return server_list(text)
    except argparse.ArgumentTypeError:
        if is_url(text) or hide_tokens(text) != text:
            return text
        raise


def node_address(text: str) -> str:
    """host:port."""
    try:
        return read_address(text)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def member_list(text: str) -> list[str]:
    """Addresses with commas between them, none of them twice."""
    addresses = server_list(text)
    if len(set(addresses)) != len(addresses):
        raise argparse.ArgumentTypeError("an address is listed twice")
    return addresses


def member(text: str) -> str:
    """An address, or a node id."""
    return text.lower() if is_node_id(text) else node_address(text)


def member_in_words(words: list[str]) -> str:
    """The same, where host and port may be two words."""
    if len(words) > 2:
        raise argparse.ArgumentTypeError("expected one member, as HOST:PORT or HOST PORT")
    if len(words) == 2:
        host, port = words
        words = [f"[{host}]:{port}" if ":" in host and "[" not in host else f"{host}:{port}"]
    return member(words[0])


def path(text: str) -> str:
    """The name of a file or folder; ~ is the home folder, also behind =, where no shell sees it."""
    try:
        return read_path(text)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def file_name(text: str) -> str:
    """The name of a file to write."""
    if text in ("", "-"):
        raise argparse.ArgumentTypeError(f"expected a file name, got {shown(text)}")
    return text


def secret_file(text: str) -> str:
    """The path of a secret file."""
    if is_url(text):
        raise argparse.ArgumentTypeError("expected a file, got a URL; pass the URL with -s")
    return path(file_name(text))


def queue(text: str) -> str:
    """A queue's name."""
    if not text:
        raise argparse.ArgumentTypeError("the queue name must not be empty")
    return text


def key(text: str) -> str:
    """A key."""
    if not text:
        raise argparse.ArgumentTypeError("the key must not be empty")
    return text


def receipt(text: str) -> str:
    """ID:DELIVERY."""
    try:
        return format_receipt(*parse_receipt(text.strip()))
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def message_id(text: str) -> int:
    """Parse a message id, or take it from a receipt or an SQS MessageId. Thousands separators are
    refused, because 1,234,567 may be three ids."""
    if in_uuid := id_in_uuid(text.strip(AROUND)):
        return in_uuid
    found = re.fullmatch(r"([0-9]{1,20})(:[0-9]{1,20})?", text.strip(AROUND))
    if found is None or not 1 <= int(found[1]) <= SEQUENCE_MAX:
        advice = ("; to read ids from stdin, use xargs" if text == "-" else
                  "; pass each id as a separate argument" if re.search(r"\d[,;\s]", text) else "")
        raise argparse.ArgumentTypeError("expected a message id, as printed by enqueue and "
                                         f"inspect, got {text[:100]!r}{advice}")
    return int(found[1])


def search_text(text: str) -> str:
    """Parse the text of a search. An empty text would match every message."""
    size, most = len(text.encode("utf-8", "surrogateescape")), WireConfig().queue_name_bytes_max
    if not 1 <= size <= most:
        raise argparse.ArgumentTypeError(f"expected a text of 1 to {most} bytes, got {size}")
    return text


def group(text: str) -> str:
    """Check the name of a group."""
    if not 0 < len(text.encode(errors="surrogateescape")) < 256:
        raise argparse.ArgumentTypeError("a group's name must have 1 to 255 bytes")
    return text


def dedup_id(text: str) -> str:
    """A deduplication id."""
    if not text:
        raise argparse.ArgumentTypeError("the deduplication id must not be empty")
    return text


def encoding(text: str) -> str:
    """Check the name of a text's encoding."""
    try:
        return checked_encoding(text)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def duration(text: str) -> float:
    """A time above 0, in seconds."""
    seconds = wait(text)
    if not seconds:
        raise argparse.ArgumentTypeError(f"expected a duration greater than 0, got {shown(text)}")
    return seconds


def wait(text: str) -> float:
    """A time from 0 on, in seconds."""
    try:
        return read_time(text, _tell)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def _tell(line: str) -> None:
    """Of what is taken all the same."""
    print(f"{CLIENT_NAME}: {line}", file=sys.stderr)


def size(text: str) -> int:
    """A number of bytes from 0 on."""
    try:
        found = read_size(text)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error
    if found > SEQUENCE_MAX:
        raise argparse.ArgumentTypeError(f"{shown(text)} is too large: the maximum is "
                                         f"{SEQUENCE_MAX} bytes")
    return found


def reason(text: str) -> str:
    """Of a nack: what is too long is cut."""
    return reason_text(text).decode("utf-8", "surrogateescape")


def lease(text: str) -> float:
    """How long a lease may last, in seconds above 0."""
    return _bounded(text, "lease_ms_max")


def delay(text: str) -> float:
    """How long a message may be delayed, in seconds from 0 on."""
    return _bounded(text, "delay_ms_max")


def ttl(text: str) -> float:
    """How long a message, a key or a deduplication id may live, in seconds from 0 on."""
    return _bounded(text, "ttl_ms_max")


def kept_time(text: str) -> float:
    """Return the time for which keys are kept, in seconds above 0."""
    seconds = ttl(text)
    if not seconds:
        raise argparse.ArgumentTypeError(f"expected a duration greater than 0, got {shown(text)}")
    return seconds


def _bounded(text: str, limit: str) -> float:
    seconds = wait(text)
    try:
        bounded_milliseconds(seconds, "seconds", limit)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(f"{shown(text)}: {LIMIT_MEANING[limit]}") from error
    return seconds


def positive(text: str) -> int:
    """A whole number from 1 on."""
    return _whole(text, 1, SEQUENCE_MAX, "of at least 1")


def number(text: str) -> int:
    """A whole number from 0 on."""
    return _whole(text, 0, SEQUENCE_MAX, "of at least 0")


def message_count(text: str) -> int:
    """So many messages at once."""
    count_max = MachineConfig().dequeue_count_max
    return _whole(text, 1, count_max, f"from 1 to {count_max}")


def prefetch(text: str) -> int | str:
    """Parse a number of messages, which may be "auto"."""
    count_max = MachineConfig().dequeue_count_max
    return text if text == "auto" else _whole(text, 1, count_max,
                                              f"from 1 to {count_max}, or 'auto'")


def taken_count(text: str) -> int | None:
    """So many messages, in as many requests as that needs; None: all."""
    return None if text == "all" else _whole(text, 1, COUNT_MAX, "of at least 1, or 'all'")


def listed_count(text: str) -> int:
    """Parse the number of messages to list, which may be "all"."""
    return taken_count(text) or COUNT_MAX


def shown_count(text: str) -> int:
    """So many leases or messages shown at once."""
    count_max = MachineConfig().shown_count_max
    return _whole(text, 1, count_max, f"from 1 to {count_max}")


def priority(text: str) -> int:
    """Of a message."""
    highest = MachineConfig().priorities - 1
    return _whole(text, 0, highest, f"from 0 to {highest}")


def shard(text: str) -> int:
    """The number of a shard."""
    return _whole(text, 1, 255, "from 1 to 255")


def _whole(text: str, least: int, most: int, words: str) -> int:
    try:
        found = read_whole(text)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error
    if found is None or not least <= found <= most:
        raise argparse.ArgumentTypeError(f"expected an integer {words}, got {shown(text)}")
    return found


def resumed(text: str) -> tuple[bytes, int, int | None]:
    """SESSION:SEQUENCE:CHECKSUM, or without the last; a checksum tells other requests apart. Blanks
    and line ends within it came with copying."""
    text = "".join(text.translate(_COPIED).split()).lower()
    session, _, sequence = text.partition(":")
    sequence, colon, checksum = sequence.partition(":")
    try:
        data = bytes.fromhex(session)
    except ValueError:
        data = b""
    if len(data) != SESSION_BYTES or data in (NO_SESSION, INTERNAL_SESSION):
        raise argparse.ArgumentTypeError("expected the token that the interrupted command printed, "
                                         "which starts with 32 hexadecimal digits, a colon and a "
                                         "number")
    if not colon:
        return data, positive(sequence), None
    if (len(checksum) not in (CHECKSUM_DIGITS, 2 * CHECKSUM_DIGITS)
            or not set(checksum) <= set("0123456789abcdef")):
        raise argparse.ArgumentTypeError(f"expected {CHECKSUM_DIGITS} or {2 * CHECKSUM_DIGITS} "
                                         "hexadecimal digits after the token's second colon, got "
                                         f"{shown(checksum)}")
    return data, positive(sequence), int(checksum, 16)
