"""The commands `export` and `import`, which copy data to a file of JSON Lines and back."""

import argparse
import contextlib
import os
import stat
from collections import Counter
from collections.abc import Iterator

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument
from raftnet.cli.exitstatus import DONE, NOTHING_THERE, REFUSED
from raftnet.cli.exports.parsing import read_records
from raftnet.cli.lines import lineinput
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.errors import MalformedError, NoAnswerError
from raftnet.input.plaintext import DEFAULT_ENCODING
from raftnet.input.quoting import shown
from raftnet.report.words import counted

COMMANDS = Commands()
# The kinds of records that are counted, and their nouns.
_NOUNS = {
    "message": "message",
    "key": "key",
    "settings": "queue configuration",
    "subscription": "subscription",
    "schedule": "schedule",
}


@COMMANDS.add(
    "export",
    (Section.FILES, 5, "write messages, keys and settings to stdout, as JSON Lines"),
    "Write messages, keys, queue settings, subscriptions and schedules to stdout, as JSON Lines. "
    "Nothing is removed. Without options, the export has everything that the token may read. "
    "Exits with status 1 if a message was left out because it has steps, events, a parent or a "
    "hold, and with status 3 if the options select nothing.",
    argument(
        "-q",
        "--queue",
        metavar="QUEUE",
        type=kinds.queue,
        action="append",
        dest="queues",
        help="export this queue with its settings, dead letters, subscriptions and schedules; "
        "repeat the option for more queues",
    ),
    argument(
        "--keys",
        metavar="PREFIX",
        help="export the keys that start with this prefix; '' selects all keys",
    ),
    at_prompt=False,
    examples=("export > all.jsonl", "export -q orders --keys config/ > orders.jsonl"),
)
def export(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Write the export to stdout, and a summary to stderr."""
    from raftnet.cli.exports import exporting, keyitems  # slow to load, seldom needed

    with keyitems.item_reader(client) as read_items:
        run = exporting.Export(client, read_items, output, arguments.queues, arguments.keys)
        output.count("records exported", run.counts.total)
        run.run()
    summary = f"exported {_summary(run.counts)}"
    if run.reserved_keys:
        summary += f", but not {counted(run.reserved_keys, 'reserved key')}"
    is_selective = arguments.queues is not None or arguments.keys is not None
    if run.left_out:
        output.say(
            f"{summary}; left out {counted(run.left_out, 'message')} whose job depends on its id: "
            "let such jobs finish, or take a backup instead"
        )
        return REFUSED
    if is_selective and not run.counts.total():
        output.say(f"{summary}: check the names of the queues, and the prefix")
        return NOTHING_THERE
    if output.stderr.isatty():
        output.say(summary)
    return DONE


@COMMANDS.add(
    "import",
    (Section.FILES, 6, "add the contents of an export to the cluster"),
    "Add the contents of a file that the export command has written, or of another file in that "
    "format. Messages get new ids. If the import is interrupted, repeat it: no message is added "
    "twice. Existing keys, settings and schedules are kept.",
    argument("file", metavar="FILE", help="a file of JSON Lines, or - for stdin"),
    argument(
        "--overwrite",
        action="store_true",
        help="replace the keys, queue settings and schedules that exist already",
    ),
    argument(
        "--again",
        metavar="NAME",
        default="",
        help="add the file's messages although they were imported in the last 30 days; choose any "
        "new name, and use the same one to continue this import after an interruption",
    ),
    argument(
        "--encoding",
        metavar="NAME",
        type=kinds.encoding,
        default=DEFAULT_ENCODING,
        help="encoding of the file, such as utf-16 or cp1252 (default: UTF-8)",
    ),
    at_prompt=False,
    examples=("import orders.jsonl", "import --overwrite - < all.jsonl"),
)
def import_file(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Import a file, and print what was added."""
    from raftnet.cli.exports import importing, keyitems  # slow to load, seldom needed

    with _opened(arguments.file) as descriptor, keyitems.item_reader(client) as read_items:
        _check_whole_file(descriptor, arguments.encoding, output)
        client.rights()  # this connects, and so tells the client which shard has which key
        run = importing.Import(client, read_items, output, arguments.overwrite, arguments.again)
        output.count("records imported", lambda: run.counts.total() + run.skipped)
        try:
            with _without_resume_token(client):
                run.run(read_records(lineinput.read_blocks(descriptor), arguments.encoding))
        except BaseException:
            if run.counts.total():
                output.say(
                    f"stopped after {_summary(run.counts)}: repeat the command to continue, which "
                    "adds nothing twice"
                )
            raise

    if output.as_json:
        written = {kind: run.counts[kind] for kind in _NOUNS}
        output.document({"imported": written, "skipped": run.skipped, "kept": run.kept})
    else:
        output.line(f"imported {_summary(run.counts)}")
    if run.skipped:
        output.say(
            f"skipped {counted(run.skipped, 'message')} that an earlier import has "
            "added; to add them once more, use --again NAME"
        )
    if run.kept:
        output.say(f"did not import {counted(run.kept, 'differing record')}: use --overwrite")
    if run.refused:
        output.say(
            f"did not import {counted(run.refused, 'subscription')}: remove the cause, and repeat "
            "the command"
        )
        return REFUSED
    return DONE


@contextlib.contextmanager
def _opened(path: str) -> Iterator[int]:
    """Yield the descriptor of a file, or of stdin."""
    if kinds.means_stdin(path):
        yield lineinput.stdin_descriptor()
        return
    try:
        file = open(path, "rb", buffering=0)  # noqa: SIM115  # only this error names the file
    except OSError as error:
        raise MalformedError(f"cannot read {shown(path)}: {error.strerror}") from error
    with file:
        yield file.fileno()


def _check_whole_file(descriptor: int, encoding: str, output: Output) -> None:
    """Read a regular file once in advance, so that a faulty one changes nothing. A pipe can be read
    only once."""
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        return
    start = os.lseek(descriptor, 0, os.SEEK_CUR)
    line = 0
    output.count("lines checked", lambda: line)
    try:
        for numbered in read_records(lineinput.read_blocks(descriptor), encoding):
            if numbered is not None:
                line, _ = numbered
    except MalformedError as error:
        raise MalformedError(f"{error} (nothing was imported)") from error
    os.lseek(descriptor, start, os.SEEK_SET)


@contextlib.contextmanager
def _without_resume_token(client: Client) -> Iterator[None]:
    """An import is repeated, not resumed. So drop the id of the last request, with which an
    error would advise --resume."""
    try:
        yield
    except NoAnswerError as error:
        error.resume = None
        raise
    finally:
        client.forget_token()


def _summary(counts: Counter[str]) -> str:
    """Return a text such as "2 messages, 1 key"."""
    parts = [counted(counts[kind], noun) for kind, noun in _NOUNS.items() if counts[kind]]
    return ", ".join(parts) or "nothing"
