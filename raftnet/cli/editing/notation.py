"""Alternative notations for commands, translated into the words that the parsers accept.

    queue("1") → queue("2")     calls, run in order; the arrow may also be ->
    execute enqueue 1           the command after execute, unless a file has that name
    execute("enqueue", "1")     the same as a call

An arrow only joins calls, so ordinary commands keep their meaning: in `enqueue a → b` it is a
message. Invalid input raises ValueError with a message for the user.
"""

import ast
import os
import re
from collections.abc import Container

from raftnet.cli.commands.catalog import NAMES, PARENTS
from raftnet.input.quoting import shown

_CALL_NAMES = {"queue": "enqueue"}
_ARROWS = ("→", "->")
# A string in Python's or typographic quotes, an escape, or an arrow. At most one open quote of each
# kind is searched to the end of the line.
_PIECE = re.compile(
    r'"[^"\\]*(?:\\.[^"\\]*)*"|'
    r"'[^'\\]*(?:\\.[^'\\]*)*'|"
    r"""\\[\\"']|“[^“”]*”|‘[^‘’]*’|→|->""",
    re.DOTALL,
)
# The syntax of shlex.split, which takes quadratic time for a long word.
_QUOTED = r"""'([^']*)'|"([^"\\]*(?:\\.[^"\\]*)*)"|\\(.)"""
_WORD = rf"""(?s)(?:[^ \t\r\n'"\\]+|{_QUOTED})+|(?P<open>['"\\])"""
_OPTIONS_OF_EXECUTE = (
    "--resume",
    "--json",
    "--no-redirect",
    "-s",
    "--secret",
    "--timeout",
    "-h",
    "--help",
)
_CALL = re.compile(r"\s*[^\W\d]\w*\(")
_COUNT = re.compile(r"\W*\d")  # only its start; the option -n checks the rest
_PLAIN_QUOTES = str.maketrans("“”„‘’", '"""\'\'')
_FORM = 'expected calls such as queue("text"), dequeue() or request_log(), separated by ->'


def split_line(line: str) -> list[list[str]]:
    """Return the words of each command in a line typed at the prompt."""
    first, _, rest = line.partition(" ")
    if first == "execute" and _CALL.match(rest):
        line = rest.strip()
    is_call = line.partition("(")[0].strip().isidentifier() and line.endswith(")")
    return _split_calls(line) if is_call or _CALL.match(line) else [_split_words(line)]


def _split_words(line: str) -> list[str]:
    words = []
    for word in re.finditer(_WORD, line):
        if word["open"]:
            raise ValueError("No escaped character" if word[0] == "\\" else "No closing quotation")
        words.append(re.sub(_QUOTED, _unquoted, word[0], flags=re.DOTALL))
    return words


def _unquoted(part: re.Match[str]) -> str:
    return part[1] or part[3] or re.sub(r'\\(["\\])', r"\1", part[2] or "")


def split_arguments(argv: list[str]) -> tuple[list[str], list[list[str]]]:
    """Split a command line into (general options, the words of each command). Options after calls
    apply to every call. Without calls, the options stay among the words of the only command."""
    place = _command_place(argv)
    first = place + (argv[place : place + 1] == ["execute"])
    last = first
    while last < len(argv) and (_CALL.match(argv[last]) or last > first and argv[last] in _ARROWS):
        last += 1
    if first == last:
        return [], [argv]
    steps, options = _split_calls(" ".join(argv[first:last])), argv[last:]
    if options and not options[0].startswith("-"):
        raise ValueError(
            f"unexpected argument {shown(options[0])}: put text inside the "
            'parentheses, as in queue("text")'
        )
    return argv[:place], [[words[0], *options, *words[1:]] for words in steps]


def _command_place(argv: list[str]) -> int:
    """Return the index of the command, after the general options."""
    place = 0
    while place < len(argv) and argv[place].startswith("-") and argv[place] != "--":
        word = argv[place]
        has_value = (
            word == "-s"
            or len(word) > 2
            and any(option.startswith(word) for option in ("--servers", "--secret", "--timeout"))
        )
        place += 2 if has_value else 1
    return place


def without_execute(words: list[str], commands: Container[str]) -> list[str]:
    """Remove `execute` before a command's name, unless a file has that name."""
    place = _command_place(words)
    at = place + 1
    while words[at : at + 1] in (["--json"], ["--no-redirect"]):
        at += 1
    if words[place : place + 1] != ["execute"] or at >= len(words) or words[at] not in commands:
        return words
    name = words[at]
    if os.path.exists(name) and not os.path.isdir(name):
        if words[at + 1 :] and words[at + 1] not in _OPTIONS_OF_EXECUTE:
            raise ValueError(
                f"{name} is both a command and a file in this directory, so execute "
                "would read the file; to run the command, omit the word execute"
            )
        return words
    return [*words[:place], name, *words[place + 1 : at], *words[at + 1 :]]


# --- calls


def _split_calls(line: str) -> list[list[str]]:
    parts, start = [], 0
    for piece in _PIECE.finditer(line):
        if piece[0] in _ARROWS:
            parts.append(line[start : piece.start()])
            start = piece.end()
    return [_call_words(part.strip()) for part in (*parts, line[start:])]


def _call_words(text: str) -> list[str]:
    """Return the words for name(argument, ...), which further (arguments) may follow."""
    node = _parse(text)
    groups = []
    while isinstance(node, ast.Call):
        groups.append(node.args)
        if node.keywords:
            raise ValueError("keyword arguments are not supported in a call")
        node = node.func
    if not isinstance(node, ast.Name) or not groups:
        raise ValueError(_FORM)
    values = []
    for argument in (argument for group in reversed(groups) for argument in group):
        value = getattr(argument, "value", None)
        if type(value) not in (str, int):
            raise ValueError("the arguments of a call must be quoted strings or integers")
        values.append(str(value))
    if node.id == "execute" and values and not os.path.isfile(values[0]):
        return _executed_words(values)
    return _command_words(node.id, values)


def _executed_words(values: list[str]) -> list[str]:
    """Return the words for execute(...), whose first value may be a command."""
    command, *arguments = values
    name = re.split("[ (]", command, maxsplit=1)[0]
    if _CALL_NAMES.get(name, name) not in NAMES:
        return _command_words("execute", values)
    if command != name:
        raise ValueError(
            "pass a command and its arguments separately, as in "
            'execute("enqueue", "text"), or type the command without execute'
        )
    return _command_words(name, arguments)


def _command_words(name: str, values: list[str]) -> list[str]:
    name = _CALL_NAMES.get(name, name)
    if name in PARENTS and values:
        subcommand, *values = values
        return [name, subcommand, *_as_texts(values)]
    if name == "dequeue" and values:
        if not _COUNT.match(values[0]):
            raise ValueError(
                f"dequeue takes a number of messages, not {shown(values[0])}: type "
                "dequeue() for the first message, or `dequeue -q NAME` for another "
                "queue"
            )
        return [name, "-n", *values]
    return [name, *_as_texts(values)]


def _as_texts(values: list[str]) -> list[str]:
    """After --, a text is never mistaken for an option."""
    return ["--", *values] if values else []


def _parse(text: str) -> ast.expr:
    for written in (text, text.translate(_PLAIN_QUOTES)):
        try:
            return ast.parse(written, mode="eval").body
        except UnicodeEncodeError as error:
            raise ValueError(
                "strings in a call must be UTF-8; use the enqueue command to send other bytes"
            ) from error
        except (SyntaxError, MemoryError, RecursionError):
            continue  # it may have typographic quotes from a document
    raise ValueError(_FORM)
