"""Alternative notations for commands, translated into the words that the parsers accept.

    queue("1") → queue("2")     calls, run in order; the arrow may also be ->
    execute enqueue 1           the command after execute, unless a file has that name
    execute("enqueue", "1")     the same as a call

An arrow only joins calls, so ordinary commands keep their meaning: in `enqueue a → b` it is a
message. Invalid input raises ValueError with a message for the user.

`execute` is also an ordinary command: `execute FILE` runs the transaction in a file. The *general
options*, such as -s and --json, may come before the name of any command.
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
# The syntax of shlex.split, which itself takes quadratic time for a long word. The groups of
# _QUOTED are a text in single quotes, a text in double quotes, and an escaped character.
_QUOTED = r"""'([^']*)'|"([^"\\]*(?:\\.[^"\\]*)*)"|\\(.)"""
_WORD = rf"""(?s)(?:[^ \t\r\n'"\\]+|{_QUOTED})+|(?P<open>['"\\])"""
_OPTIONS_WITH_VALUE = ("--servers", "--secret", "--timeout")  # among the general options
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
_CALL = re.compile(r"\s*[^\W\d]\w*\(")  # the start of a call: a name and a parenthesis
_COUNT = re.compile(r"\W*\d")  # the start of a number; the option -n checks the rest
_PLAIN_QUOTES = str.maketrans("“”„‘’", '"""\'\'')
_FORM = 'expected calls such as queue("text"), dequeue() or request_log(), separated by ->'


def split_line(line: str) -> list[list[str]]:
    """Return the words of each command in a line typed at the prompt."""
    first_word, _, remainder = line.partition(" ")
    if first_word == "execute" and _CALL.match(remainder):
        line = remainder.strip()
    # A line consists of calls if it has the form `name (...)`, or if it starts with `name(`.
    is_name_and_parentheses = line.partition("(")[0].strip().isidentifier() and line.endswith(")")
    if is_name_and_parentheses or _CALL.match(line):
        return _split_calls(line)
    return [_split_words(line)]


def _split_words(line: str) -> list[str]:
    """Split a line into words and remove their quotes, as `shlex.split` does."""
    words = []
    for match in re.finditer(_WORD, line):
        # The group "open" matches a quote that is never closed, or a backslash at the line's end.
        if match["open"] == "\\":
            raise ValueError("No escaped character")
        if match["open"]:
            raise ValueError("No closing quotation")
        words.append(re.sub(_QUOTED, _unquoted, match[0], flags=re.DOTALL))
    return words


def _unquoted(match: re.Match[str]) -> str:
    """Return the text of a quoted string or of an escaped character, without the quoting."""
    single_quoted, double_quoted, escaped = match.groups()
    if double_quoted:  # in it, a backslash escapes only a double quote or a backslash
        return re.sub(r'\\(["\\])', r"\1", double_quoted)
    return single_quoted or escaped or ""


def split_arguments(argv: list[str]) -> tuple[list[str], list[list[str]]]:
    """Split a command line into (general options, the words of each command).

    For example, `-s A queue("1") -> dequeue() --json` has the general options `-s A`, and two
    commands that both get --json. If there are no calls, the result is ([], [argv]).
    """
    command_index = _command_index(argv)
    calls_start = command_index
    if command_index < len(argv) and argv[command_index] == "execute":
        calls_start += 1
    calls_end = calls_start
    for word in argv[calls_start:]:
        joins_calls = calls_end > calls_start and word in _ARROWS
        if not (_CALL.match(word) or joins_calls):
            break
        calls_end += 1
    if calls_start == calls_end:
        return [], [argv]

    calls = _split_calls(" ".join(argv[calls_start:calls_end]))
    options = argv[calls_end:]
    if options and not options[0].startswith("-"):
        raise ValueError(
            f"unexpected argument {shown(options[0])}: put text inside the "
            'parentheses, as in queue("text")'
        )
    return argv[:command_index], [[name, *options, *arguments] for name, *arguments in calls]


def _command_index(argv: list[str]) -> int:
    """Return the index of the command's name, which follows the general options."""
    index = 0
    while index < len(argv) and argv[index].startswith("-") and argv[index] != "--":
        word = argv[index]
        index += 1
        takes_value = word == "-s"
        if len(word) > 2:  # a long option, which may be abbreviated
            takes_value = any(option.startswith(word) for option in _OPTIONS_WITH_VALUE)
        if takes_value:
            index += 1  # skip the option's value
    return index


def without_execute(words: list[str], commands: Container[str]) -> list[str]:
    """Remove `execute` before a command's name, unless a file has that name.

    So `execute enqueue 1` becomes `enqueue 1`. If there is a file called enqueue, `execute enqueue`
    runs that file and stays unchanged. `execute enqueue 1` then raises ValueError, because the
    argument suggests that the user means the command.
    """
    execute_index = _command_index(words)
    if execute_index >= len(words) or words[execute_index] != "execute":
        return words
    # Skip the general options that take no value, as in `execute --json enqueue 1`.
    name_index = execute_index + 1
    while name_index < len(words) and words[name_index] in ("--json", "--no-redirect"):
        name_index += 1
    if name_index >= len(words) or words[name_index] not in commands:
        return words

    name = words[name_index]
    following = words[name_index + 1 :]
    if os.path.exists(name) and not os.path.isdir(name):
        if following and following[0] not in _OPTIONS_OF_EXECUTE:
            raise ValueError(
                f"{name} is both a command and a file in this directory, so execute "
                "would read the file; to run the command, omit the word execute"
            )
        return words
    options = words[execute_index + 1 : name_index]
    return [*words[:execute_index], name, *options, *following]


# --- calls


def _split_calls(line: str) -> list[list[str]]:
    """Split a line at the arrows outside quotes, and return the command words of each call."""
    calls = []
    start = 0
    # A quoted string is matched as one piece, so an arrow in it is skipped.
    for piece in _PIECE.finditer(line):
        if piece[0] in _ARROWS:
            calls.append(line[start : piece.start()])
            start = piece.end()
    calls.append(line[start:])
    return [_call_words(call.strip()) for call in calls]


def _call_words(text: str) -> list[str]:
    """Translate a call such as `queue("1")` into the words of a command.

    A call may have several lists of arguments: `kv("get")("a")` means `kv("get", "a")`.
    """
    node = _parse(text)
    is_call = isinstance(node, ast.Call)
    arguments: list[ast.expr] = []
    while isinstance(node, ast.Call):  # from the last list of arguments to the first
        if node.keywords:
            raise ValueError("keyword arguments are not supported in a call")
        arguments = node.args + arguments
        node = node.func
    if not is_call or not isinstance(node, ast.Name):
        raise ValueError(_FORM)
    values = []
    for argument in arguments:
        value = getattr(argument, "value", None)
        if type(value) not in (str, int):
            raise ValueError("the arguments of a call must be quoted strings or integers")
        values.append(str(value))
    if node.id == "execute" and values and not os.path.isfile(values[0]):
        return _executed_words(values)
    return _command_words(node.id, values)


def _executed_words(values: list[str]) -> list[str]:
    """Translate the values of `execute(...)` into the words of a command.

    `execute("enqueue", "1")` becomes the command `enqueue`. If the first value names no command, it
    is left to `execute` as a file name. `execute("enqueue 1")` raises ValueError.
    """
    command, *arguments = values
    name = re.split("[ (]", command, maxsplit=1)[0]  # the text before a space or a parenthesis
    if _CALL_NAMES.get(name, name) not in NAMES:
        return _command_words("execute", values)
    if command != name:
        raise ValueError(
            "pass a command and its arguments separately, as in "
            'execute("enqueue", "text"), or type the command without execute'
        )
    return _command_words(name, arguments)


def _command_words(name: str, values: list[str]) -> list[str]:
    """Return the command line for a call with this name and these argument values."""
    name = _CALL_NAMES.get(name, name)  # queue(...) means enqueue
    if name in PARENTS and values:  # the command has subcommands, as in kv("get", "a")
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
    """Return the values after a --, so that none of them is mistaken for an option."""
    if not values:
        return []
    return ["--", *values]


def _parse(text: str) -> ast.expr:
    """Parse a call as a Python expression, or raise ValueError.

    A call that was copied from a document may have typographic quotes. So if parsing fails, try
    again with plain quotes in their place.
    """
    for written in (text, text.translate(_PLAIN_QUOTES)):
        try:
            return ast.parse(written, mode="eval").body
        except UnicodeEncodeError as error:
            raise ValueError(
                "strings in a call must be UTF-8; use the enqueue command to send other bytes"
            ) from error
        except SyntaxError, MemoryError, RecursionError:
            continue
    raise ValueError(_FORM)
