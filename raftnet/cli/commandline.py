"""mqclient: one command, or the prompt.

Results go to stdout, everything else to stderr; never a traceback for what the world may do. The
exit statuses are in exitstatus.py.
"""

import argparse
import contextlib
import os
import sys

from raftnet import CLIENT_NAME
from raftnet.cli import arguments as kinds
from raftnet.cli.commands import helptopics
from raftnet.cli.editing import typos
from raftnet.cli.editing.notation import split_arguments, without_execute
from raftnet.cli.exitstatus import DONE, INTERRUPTED, REFUSED, WRONG_ARGUMENTS
from raftnet.cli.output import Output
from raftnet.cli.parsers import CommandParser, build_parser, commands_of, secret_files
from raftnet.cli.run import open_client, run, run_steps
from raftnet.client.core.endpoint import SERVERS_DEFAULT, Endpoint, default_servers, endpoint_of
from raftnet.errors import MalformedError, RaftnetError
from raftnet.security.credentials import read_url


def main(argv: list[str]) -> int:
    """Run one command, or the prompt where there is none and stdin is a terminal."""
    return perform(*parse(argv))


def parse(argv: list[str]) -> tuple[CommandParser, list[list[str]], list[argparse.Namespace]]:
    """Return the parser, the words of each command, and the arguments of each command."""
    if sys.stderr is None:          # closed: nobody is told anything, the exit status stays
        sys.stderr = open(os.devnull, "w", encoding="utf-8")
    parser, steps, parsed = _parse(argv)
    parsed[0].typed = argv
    return parser, steps, parsed


def perform(parser: CommandParser, steps: list[list[str]], parsed: list[argparse.Namespace]) -> int:
    """Run the commands that `parse` has returned, and return the exit status."""
    arguments = parsed[0]           # what is general is the same in all
    if hasattr(arguments, "topic"):
        return _help(parser, arguments.topic)
    if sys.stdout is None:
        sys.stderr.write(f"{CLIENT_NAME}: stdout is closed, so the command was not run\n")
        return REFUSED
    output = Output(sys.stdout.buffer, sys.stderr, arguments.json)
    for warning in parser.take_warnings():
        output.say(warning)
    try:
        arguments.endpoint = _endpoint(arguments)
    except RaftnetError as error:
        output.say(str(error))
        return WRONG_ARGUMENTS if isinstance(error, MalformedError) else REFUSED
    try:
        if len(steps) > 1:
            with open_client(arguments, output) as client:
                return run_steps(parsed, steps, arguments, output, client)
        if arguments.action is not None:
            return run(arguments, arguments, output)
        if sys.stdin is None or not sys.stdin.isatty():
            parser.error("expected a command (the interactive prompt opens only on a terminal)")
        from raftnet.cli.shell import Prompt    # readline is wanted by the prompt alone
        with open_client(arguments, output) as client:
            return Prompt(client, arguments, output).loop()
    except KeyboardInterrupt:
        if sys.stderr.isatty():
            sys.stderr.write("\n")         # behind ^C
        return INTERRUPTED
    finally:
        try:
            sys.stderr.flush()
        except OSError:             # Python would try again at exit, and end with status 120
            sys.stderr = None


def _endpoint(arguments: argparse.Namespace) -> Endpoint:
    """Return the cluster and the credential that the options and the environment name. Raises
    MalformedError for addresses and URLs, and RaftnetError for a secret file."""
    if arguments.action is not None and not arguments.command.needs_cluster:
        return Endpoint(tuple(SERVERS_DEFAULT.split(",")))
    if arguments.servers is None:
        default_servers()
    elif isinstance(arguments.servers, str):
        read_url(arguments.servers)
    try:
        return endpoint_of(arguments.servers, not arguments.no_redirect, secret_files(arguments))
    except MalformedError as error:
        raise RaftnetError(str(error)) from error


def _help(parser: CommandParser, topic: list[str]) -> int:
    try:
        text = (parser.format_full_help() if topic[:1] == [helptopics.ALL]
                else helptopics.explain(parser, topic))
    except ValueError as error:
        parser.error(str(error))
    with contextlib.suppress(OSError):      # as --help does if the reader has gone
        print(text, end="", flush=True)
    return DONE


def _parse(argv: list[str]) -> tuple[CommandParser, list[list[str]], list[argparse.Namespace]]:
    """(parser, words of each command, what they are parsed to)."""
    words = argv
    try:
        argv = typos.meant(argv, lambda: build_parser(argv))
        general, steps = split_arguments(argv)
        words = [word for step in steps for word in step]
        parser = build_parser(words)
        steps = [without_execute(step, commands_of(parser)) for step in steps]
    except ValueError as error:
        build_parser(words).error(str(error))
    return parser, steps, [parser.parse_args(kinds.mark_literals(general + step)) for step in steps]
