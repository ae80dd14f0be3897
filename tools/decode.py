#!/usr/bin/env python3
"""decode: frames and files as text.

    python3 tools/decode.py [--hex] [FILE]      frames from FILE or stdin, a line each, as they come
    python3 tools/decode.py log PATH            every record of a log; PATH: file or data directory
    python3 tools/decode.py log PATH --at INDEX     the replicated state at that entry
    python3 tools/decode.py log PATH --message ID   one message's life
    python3 tools/decode.py snapshot PATH       a snapshot's header, page table and state
    python3 tools/decode.py meta PATH           term and vote, and whose directory it is

Rules: reads only, so a running node's files may be looked at; damage is named with its offset and
ends with exit status 1. The text of frames is in decoding/frametext.py, of files in
decoding/filetext.py, of the state in decoding/statetext.py and decoding/messagelife.py.
"""

import argparse
import os
import sys
from collections.abc import Iterator

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from raftnet.errors import FrameError, RaftnetError
from raftnet.storage.pagetable import refuse_page_file
from raftnet.storage.storearchive import refuse_store_archive
from tools.decoding.filetext import log_lines, meta_lines
from tools.decoding.frametext import StreamDecoder
from tools.decoding.messagelife import message_lines
from tools.decoding.statetext import snapshot_lines, state_lines

DAMAGED, WRONG_ARGUMENTS, INTERRUPTED, PIPE_CLOSED = 1, 2, 130, 141
READ_BYTES = 64 * 1024
_FILES = ("log", "meta", "snapshot")

_USAGE = """\
decode.py [--hex] [FILE]
       decode.py log PATH [--at INDEX] [--all | --message ID]
       decode.py snapshot PATH [--all]
       decode.py meta PATH"""
_DESCRIPTION = """\
Print protocol frames and a node's data files as text.

  [FILE]                  print the frames in FILE (default: stdin)
  log PATH                print every record of a log
  log PATH --at INDEX     print the replicated state after that entry
  log PATH --message ID   print the history of one message
  snapshot PATH           print a snapshot's header, page table and state
  meta PATH               print the term and vote, and the node's identity if
                          PATH is a data directory

PATH is a data directory or the file itself. The node may be running.
`snapshot` also reads backups. A node's own snapshot may refer to the page files
beside it (pages-N), so copy the whole directory to decode it elsewhere.
"""
_EPILOG = """\
examples:
  python3 tools/encode.py status | nc -q1 127.0.0.1 5001 |
      python3 tools/decode.py
  python3 tools/decode.py log raftnet-data/127.0.0.1-5001
  python3 tools/decode.py log raftnet-data/127.0.0.1-5001 --at 120

Each frame is printed as its offset, kind, request id and fields. Each log
record is printed as its offset, index, term and kind, the offset up to which
the file was synced when the record was written, and its size. The record's
commands follow as `index.offset term command`. A record marked "annulled" was
replaced by a later one.

--at and --message load the node's snapshot and replay the log as the node did.
They replay from entry 1 if that is necessary and the log still contains it.
The digest matches the one that `mqclient.py status` shows at the same index.
All times are cluster time.

The last entries of a log may be uncommitted, and may be replaced later. The
files do not record the commit index; see COMMIT in `mqclient.py status`.

Exit status: 0 on success; 1 if the input is damaged (the offset is printed) or
does not contain the index or message; 2 for invalid arguments.
"""


def main(argv: list[str]) -> int:
    """Decode; gives the exit status."""
    parser = argparse.ArgumentParser(
        prog="decode.py", usage=_USAGE, description=_DESCRIPTION,
        epilog=_EPILOG, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hex", action="store_true", help="read the frames as hexadecimal text")
    parser.add_argument("--at", metavar="INDEX", type=_number, help="replay the log up to this "
                        "entry (the first entry is 1)")
    parser.add_argument("--message", metavar="ID", type=_number, help="id of the message, as "
                        "printed by enqueue")
    parser.add_argument("--all", action="store_true",
                        help="print all messages, sessions and pages, not only the first few")
    parser.add_argument("words", metavar="FILE", nargs="*", help=argparse.SUPPRESS)
    arguments = parser.parse_intermixed_args(argv)
    words = arguments.words
    if not (len(words) <= 1 and words[:1] not in [[word] for word in _FILES]
            or len(words) == 2 and words[0] in _FILES and not arguments.hex):
        parser.error("expected at most one FILE, or log PATH, snapshot PATH or meta PATH (for a "
                     "FILE named log, write ./log)")
    if (arguments.at or arguments.message) and words[:1] != ["log"]:
        parser.error("--at and --message need log PATH")
    shows_state = words[:1] == ["snapshot"] or arguments.at and not arguments.message
    if arguments.all and not shows_state:
        parser.error("--all can only be used with snapshot PATH or log PATH --at INDEX")
    if not words and not arguments.hex and sys.stdin.isatty():
        parser.error("frames are binary: pipe them in, name a FILE, or type them with --hex")
    try:
        return _show(_explained(_lines(arguments), words[-1] if words else ""))
    except OSError as error:
        if isinstance(error, BrokenPipeError):
            # the interpreter would complain once more at its end
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            return PIPE_CLOSED
        print(f"decode.py: {error.filename or 'stdin'}: {error.strerror}", file=sys.stderr)
        return DAMAGED
    except KeyboardInterrupt:
        return INTERRUPTED


def _number(text: str) -> int:
    """An index or an id."""
    if not (text.isascii() and text.isdecimal() and 1 <= int(text) < 1 << 64):
        raise argparse.ArgumentTypeError(f"expected a whole number of at least 1, got {text!r}")
    return int(text)


def _lines(arguments: argparse.Namespace) -> Iterator[str]:
    words = arguments.words
    if len(words) < 2:
        return _stream(words[0] if words else "", arguments.hex)
    kind, path = words
    if kind == "snapshot":
        return snapshot_lines(path, arguments.all)
    if kind == "meta":
        return meta_lines(path)
    if arguments.message:
        return message_lines(path, arguments.message, arguments.at)
    return state_lines(path, arguments.at, arguments.all) if arguments.at else log_lines(path)


def _explained(lines: Iterator[str], path: str) -> Iterator[str]:
    """Yield the lines. If decoding fails because `path` is a page file or the backup of a
    store, the error says so."""
    try:
        yield from lines
    except RaftnetError:
        refuse_page_file(path)
        refuse_store_archive(path)
        raise


def _show(lines: Iterator[str]) -> int:
    """Print each line as it comes; a RaftnetError among them is the damage."""
    try:
        for line in lines:
            # a terminal of another encoding shows what it can
            data = line.encode("utf-8", "backslashreplace")
            sys.stdout.buffer.write(data + b"\n")
            sys.stdout.buffer.flush()
    except RaftnetError as error:
        print(f"decode.py: {error}", file=sys.stderr)
        return DAMAGED
    return 0


def _stream(name: str, as_hex: bool) -> Iterator[str]:
    """The lines of a stream of frames; raises FrameError at damage."""
    decoder = StreamDecoder()
    digits = ""
    with open(name or 0, "rb", buffering=0, closefd=bool(name)) as file:
        while data := file.read(READ_BYTES):
            if as_hex:
                digits += "".join(data.decode("ascii", "replace").split())
                whole = len(digits) & ~1
                data, digits = _unhex(digits[:whole]), digits[whole:]
            yield from decoder.feed(data)
    if digits:
        raise FrameError("the hexadecimal text ends with half a byte")
    decoder.end()


def _unhex(digits: str) -> bytes:
    try:
        return bytes.fromhex(digits)
    except ValueError as error:
        raise FrameError(f"the input is not hexadecimal: {error}") from error


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
