"""The prompt of mqclient: the same commands, a line each, with history and completion.

Rules: a line is split as a shell would; what fails prints its reason and the prompt goes on, and
Ctrl-C ends a command and not the prompt. Other ways of writing commands: editing/notation.py.
"""

import argparse
import cmd
import contextlib
import os
import queue
import textwrap
import threading

from raftnet.cli import arguments as kinds, parsers, run
from raftnet.cli.commands import PROGRAMS, catalog, helptopics
from raftnet.cli.editing import completion, typedline, typos, unknownwords
from raftnet.cli.editing.notation import split_line, without_execute
from raftnet.cli.exitstatus import DONE
from raftnet.cli.output import Output
from raftnet.cli.terminal.text import one_line
from raftnet.client.blocking.threads import start_thread
from raftnet.client.client import Client
from raftnet.client.core.endpoint import endpoint_of
from raftnet.errors import RaftnetError, RefusedError
from raftnet.input.redaction import hide_tokens
from raftnet.wire.requests import NodeStatus

try:
    import readline
except ImportError:             # some builds of Python lack it; the prompt works without
    readline = None

HISTORY_FILE = "~/.mqclient_history"
HISTORY_LINES_MAX = 1_000
HELLO_S = 0.3               # the prompt comes after that, whether or not a node has answered
_NEXT_SERVER_S = 0.05       # a server that has not answered by then may be silent
_ADDRESS_COLUMNS = 40       # of the prompt
_ENDS = ("exit", "quit", "EOF")
_HELP = "help"
_HELP_END = """
`help all` shows the other commands, and `help COMMAND` explains one command.
`help compat` lists alternative spellings. Tab completes commands and names.
Ctrl-C interrupts a command. Ctrl-D or `exit` closes the prompt."""


class Prompt(cmd.Cmd):
    """Reads lines until exit, quit or the end of input."""

    def __init__(self, client: Client, options: argparse.Namespace, output: Output, **files):
        super().__init__(**files)
        self._client = client
        self._options = options
        self._output = output
        self._parser = parsers.build_prompt_parser()
        self._commands = parsers.commands_of(self._parser)
        self._in_shell_only = [name for name in (*catalog.NAMES, *PROGRAMS)
                               if " " not in name and name not in self._commands]
        self._names: completion.Names | None = None
        self._found: list[str] = []     # by the newest Tab
        self._status: NodeStatus | None = None      # of the node that answered first
        self._refusal = ""              # of a node that does not accept the credential
        self._lines_loaded = 0          # of the history: what others typed, or this user earlier
        self.prompt = "raftnet> " if client is None else f"raftnet {_short(client.servers[0])}> "

    def loop(self) -> int:
        """Run until the end; Ctrl-C leaves the current line only. Gives the exit status."""
        self._load_history()
        # the servers may be gone when their cluster is asked for first
        learning = threading.Thread(target=self._learn_members, name="members", daemon=True)
        start_thread(learning)
        self._names = completion.Names(self._client.endpoint)
        intro = None
        try:
            while True:
                try:
                    if intro is None:
                        learning.join(HELLO_S)
                        intro = self._hello()
                    self.cmdloop(intro)
                    return DONE
                except KeyboardInterrupt:
                    intro = ""
                    self.stdout.write("\n")
        finally:
            self._save_history()
            self._names.close()

    def _learn_members(self) -> None:
        """Ask the servers in turn until one answers, without waiting long for a silent one."""
        answers: queue.SimpleQueue[NodeStatus | None] = queue.SimpleQueue()
        unasked, in_flight = list(self._client.servers), 0
        while self._status is None and (unasked or in_flight):
            if unasked:
                start_thread(threading.Thread(
                    target=self._ask_status, args=(unasked.pop(0), answers), daemon=True))
                in_flight += 1
            with contextlib.suppress(queue.Empty):
                self._status = answers.get(timeout=_NEXT_SERVER_S if unasked else None)
                in_flight -= 1

    def _ask_status(self, server: str, answers: queue.SimpleQueue[NodeStatus | None]) -> None:
        status = None
        try:
            status = self._client.status(server)
        except RefusedError as error:
            self._refusal = str(error)
        except RaftnetError:
            pass                                        # whoever asks for something is told why
        answers.put(status)

    def _hello(self) -> str:
        """Which cluster this is, and how to begin."""
        status = self._status
        if status is None:
            found = one_line(self._refusal) or (
                f"No reply yet from {', '.join(self._client.servers)}. Type `why` for details.")
        elif not status.members:
            found = f"{status.address} is not in a cluster yet."
        else:
            found = (f"Cluster {status.cluster_id.hex()[:8]}, members "
                     f"{', '.join(member.address for member in status.members)}; "
                     f"{f'the leader is {status.leader}' if status.leader else 'no leader'}.")
        return (f"{textwrap.fill(found, 79)}\n"
                "Type `help` to list the commands, and `exit` or Ctrl-D to quit.")

    def onecmd(self, line: str) -> bool:
        """Perform one line; True where it was the last."""
        line = line.strip()
        if not line:
            return False
        if line.removesuffix("()") in _ENDS:
            if line == "EOF":
                self.stdout.write("\n")
            return True
        try:
            steps = [without_execute(typos.meant(words, lambda: self._parser), self._commands)
                     for words in split_line(line)]
        except ValueError as error:
            self._output.say(str(error))
            return False
        if steps[0][0] == _HELP:
            self._help(steps[0][1:])
            return False
        parsed = [self._parse(words) for words in steps]
        for warning in self._parser.take_warnings():
            self._output.say(warning)
        if all(parsed):
            for arguments, words in zip(parsed, steps):
                arguments.typed, arguments.at_prompt = words, True
            self._run(parsed, steps)
        return False

    def _run(self, parsed: list[argparse.Namespace], steps: list[list[str]]) -> None:
        """Run a line's commands. A line with --secret gets a client of its own."""
        options, client = self._options, self._client
        if files := parsers.secret_files(parsed[0]):
            try:
                endpoint = endpoint_of(client.endpoint, secret=files)
            except RaftnetError as error:
                self._output.say(str(error))
                return
            options, client = argparse.Namespace(**vars(options) | {"endpoint": endpoint}), None
        run.run_steps(parsed, steps, options, self._output, client)

    def _parse(self, words: list[str]) -> argparse.Namespace | None:
        """None where it was said what is wrong."""
        if words[0] not in self._commands and not words[0].startswith("--sec"):
            names = [*self._commands, *self._in_shell_only, "exit", "quit"]
            self._output.say(helptopics.shell_only(words[0]) if words[0] in self._in_shell_only
                             else unknownwords.not_a_command(words[0], names, at_prompt=True))
            return None
        try:
            arguments = self._parser.parse_args(kinds.mark_literals(words))
        except SystemExit:          # argparse has said what is wrong, or printed --help
            return None
        given = (*getattr(arguments, "message", ()), getattr(arguments, "file", ""),
                 getattr(arguments, "value", ""))
        if any(map(kinds.means_stdin, given)):
            self._output.say("- (read from stdin) does not work at the prompt; run the command "
                             "from your shell")
            return None
        return arguments

    def _help(self, names: list[str]) -> None:
        if not names or names[0] in (_HELP, *_ENDS):
            self.stdout.write(f"{catalog.everyday_overview(self._commands)}\n{_HELP_END}\n")
            return
        if names[0] == helptopics.ALL:
            self.stdout.write(f"{catalog.overview(self._commands)}\n")
            return
        try:
            self.stdout.write(helptopics.explain(self._parser, names, self._in_shell_only))
        except ValueError as error:
            self._output.say(str(error))

    def complete(self, text: str, state: int) -> str | None:
        """What readline asks for: the next thing that the word at the cursor may become."""
        if state == 0:
            line = readline.get_line_buffer()[:readline.get_endidx()]
            self._found = self.completions(line, text)
        return self._found[state] if state < len(self._found) else None

    def completions(self, line: str, text: str | None = None) -> list[str]:
        """What may stand in the place of `text`, the end of the line; if nothing is said, of its
        last word."""
        typed = typedline.read(line)
        if not typed.words:
            names = (*completion.listed_commands(self._parser), "exit", _HELP)
            found = [typed.with_rest(name, True) for name in names if name.startswith(typed.word)]
        else:
            topics = helptopics.TOPICS if typed.words == [_HELP] else ()
            if typed.words[0] == _HELP:
                typed = typed._replace(words=typed.words[1:])
            found = completion.complete(self._parser, typed, self._names)
            found += [typed.with_rest(name, True) for name in topics if name.startswith(typed.word)]
        # readline knows no quotes: a word with a space in it has an end of its own there
        before = 0 if text is None else len(typed.written) - len(text)
        return [word[before:] for word in found]

    def _load_history(self) -> None:
        if readline is None:
            return
        readline.set_completer_delims(" \t\n")      # so that options complete, dashes included
        if "libedit" in (readline.__doc__ or ""):       # of macOS
            readline.parse_and_bind("bind ^I rl_complete")
        readline.set_history_length(HISTORY_LINES_MAX)
        # a history that is absent or unreadable is no reason not to start
        with contextlib.suppress(OSError):
            readline.read_history_file(os.path.expanduser(HISTORY_FILE))
        self._lines_loaded = readline.get_current_history_length()

    def _save_history(self) -> None:
        """Add this prompt's lines to the file, where others may have added theirs."""
        if readline is None:
            return
        path = os.path.expanduser(HISTORY_FILE)
        for place in range(self._lines_loaded, readline.get_current_history_length()):
            line = readline.get_history_item(place + 1) or ""       # only this call counts from 1
            if hide_tokens(line) != line:
                readline.replace_history_item(place, hide_tokens(line))
        # no home folder, or none to write in: the history ends with this prompt
        with contextlib.suppress(OSError):
            if not hasattr(readline, "append_history_file") or not os.path.exists(path):
                readline.write_history_file(path)       # some builds cannot append
                return
            count = readline.get_current_history_length() - self._lines_loaded
            readline.append_history_file(max(count, 0), path)


def _short(address: str) -> str:
    """As much of it as a prompt has room for: the name's begin, and the port."""
    host, colon, port = address.rpartition(":")
    left = _ADDRESS_COLUMNS - len(colon + port)
    return address if len(host) <= left else f"{host[:left - 2]}..{colon}{port}"
