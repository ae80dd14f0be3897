"""One parsed command of mqclient: it is performed, and what happens becomes an exit status."""

import argparse
import contextlib
import shlex
from collections.abc import Iterator

from raftnet import CLIENT_COMMAND
from raftnet.cli.display import hints as deadletterhint
from raftnet.cli.editing import typos
from raftnet.cli.exitstatus import (DONE, INTERRUPTED, NO_ANSWER, NOTHING_THERE, PIPE_CLOSED,
                                    REFUSED, WRONG_ARGUMENTS)
from raftnet.cli.lines.following import MOMENT_S, ask_again
from raftnet.cli.lines.lineplace import LinePlace
from raftnet.cli.output import Output
from raftnet.cli.terminal.interrupts import termination_as_ctrl_c
from raftnet.client.calls.prefixes import OUTSIDE_PREFIX
from raftnet.client.client import Client
from raftnet.client.core.authentication import is_unauthenticated
from raftnet.client.core.endpoint import SERVERS_DEFAULT
from raftnet.client.core.unreachable import CHECK_ADDRESSES, START_CLUSTER
from raftnet.errors import (ErrorCode, FrameError, MalformedError, NoAnswerError, RaftnetError,
                            RefusedError)
from raftnet.wire.auth import HAS_ROLE_SEND
from raftnet.wire.commands import Status
from raftnet.wire.text.describevalues import describe_name


def open_client(options: argparse.Namespace, output: Output,
                resume: tuple[bytes, int, int | None] | None = None) -> Client:
    """A client as the options say."""
    def nobody(text: str) -> None:
        if ",".join(options.endpoint.servers) == SERVERS_DEFAULT and options.servers is None:
            output.say(f"{text}; {START_CLUSTER}, or pass your cluster's addresses with -s")
        else:
            output.say(f"{text}; {CHECK_ADDRESSES}")

    return Client(options.endpoint, options.timeout, resume=resume, nobody=nobody,
                  redirected=output.say_once if output.for_people else None)


def run(arguments: argparse.Namespace, options: argparse.Namespace, output: Output,
        client: Client | None = None) -> int:
    """Perform one parsed command; gives the exit status, with the reason on stderr.

    `client` is the prompt's; without it, or to resume, one is opened for this command.
    """
    moves_messages = arguments.command.name in ("enqueue", "dequeue")
    with termination_as_ctrl_c() if moves_messages else contextlib.nullcontext():
        status = _run(arguments, options, output, client)
        if output.last:
            output.say_command(output.last)
    return status


def _run(arguments: argparse.Namespace, options: argparse.Namespace, output: Output,
         client: Client | None) -> int:
    resume = getattr(arguments, "resume", None)
    if resume is not None and isinstance(resume, LinePlace):
        resume = None               # enqueue - has sessions of its own
    try:
        typos.check(arguments, output.say)
        if client is not None and resume is None:
            return _perform(client, arguments, output)
        with open_client(options, output, resume) as own:
            return _perform(own, arguments, output)
    except RefusedError as error:
        leader = f"; leader: {error.leader}" if error.leader else ""
        output.say(f"{error}{leader}")
        return REFUSED
    except MalformedError as error:
        output.say(str(error))
        return WRONG_ARGUMENTS
    except (FrameError, RaftnetError) as error:
        output.say(str(error))
        return REFUSED


def run_steps(steps: list[argparse.Namespace], words: list[list[str]], options: argparse.Namespace,
              output: Output, client: Client | None) -> int:
    """Perform parsed commands, one after the other, up to the first that fails; `words` are what
    each was parsed from. Gives the first exit status that is not 0."""
    found = DONE
    for place, arguments in enumerate(steps):
        status = run(arguments, options, output, client)
        found = found or status
        if status not in (DONE, NOTHING_THERE):
            if len(steps) > 1:
                left = "; ".join(map(shlex.join, words[place + 1:])) or "none"
                output.say(f"failed command: {shlex.join(words[place])}; not run: {left}")
            return status
    return found


def _perform(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    output.begin()
    client.forget_token()
    try:
        with _waiting_line(client, arguments, output):
            status = arguments.action(client, arguments, output)
    except NoAnswerError as error:
        if is_unauthenticated(error.__cause__):     # sessions belong to their token
            output.say(f"{error}; with a different access token, --resume may execute the request "
                       "a second time")
            return NO_ANSWER
        output.say(f"{error}; run `{CLIENT_COMMAND} why` to diagnose the problem")
        if error.resume is not None:
            output.say("to get the outcome, repeat the command within 4 minutes with "
                       f"{output.resumed_with}--resume {client.resume_token} (after that, the "
                       "outcome may stay unknown, but the request is never executed twice)")
        return NO_ANSWER
    except RefusedError as error:
        if error.code != ErrorCode.FORBIDDEN:
            raise
        output.say(_forbidden_text(client, arguments.command.name, error))
        return REFUSED
    except KeyboardInterrupt:
        if client.resume_token in (None, output.printed_token) or not hasattr(arguments, "resume"):
            raise                   # no request has an outcome that is still to be printed
        return _interrupted(client, arguments, output)
    except OSError:
        if output.failed is None:
            raise
        return _unwritten(client, output)
    deadletterhint.say_hint(client, arguments, output, status)
    return status


def _forbidden_text(client: Client, command: str, error: RefusedError) -> str:
    """Return the refusal with the command's name, unless the node has named it already."""
    text = str(error)
    if f"`{command}`" not in text:
        text = text.replace("FORBIDDEN: ", f"FORBIDDEN: cannot run `{command}`: ", 1)
    if error.status != Status.FORBIDDEN or OUTSIDE_PREFIX in text or HAS_ROLE_SEND in text:
        return text
    role, _, prefix = client.rights()       # the status alone names neither
    return (f"{text} (this token has the role {role.name.lower()}"
            + (f" and the prefix {describe_name(prefix)})" if prefix else ")"))


def _interrupted(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Ctrl-C broke off a request that may have been executed."""
    output.interrupted()
    if arguments.command.name == "dequeue" and not arguments.follow and not output.resumed_with:
        # a message may have been on its way
        again = argparse.Namespace(**vars(arguments) | {"wait": MOMENT_S, "is_interrupted": True})

        def print_again(own: Client) -> int | None:
            try:
                return arguments.action(own, again, output)
            except OSError:
                if output.failed is None:
                    raise
                own.keep_replies()      # the reader has gone too, so --resume must find them
                return None

        if ask_again(client, print_again) is not None:
            return INTERRUPTED
    output.say("interrupted; to get the outcome, repeat the command within 4 minutes with "
               f"{output.resumed_with}--resume {client.resume_token}")
    return INTERRUPTED


@contextlib.contextmanager
def _waiting_line(client: Client, arguments: argparse.Namespace, output: Output) -> Iterator[None]:
    """On a terminal: what the command waits for is said while it lasts."""
    if output.as_json or not output.stderr.isatty() or not arguments.command.shows_progress:
        yield
        return
    from raftnet.cli.terminal.progress import WaitingLine       # scripts do not need it
    otherwise = "replies from all nodes" if arguments.command.asks_all_nodes else ""
    with WaitingLine(output.stderr, lambda: client.awaited or otherwise) as line:
        output.hide, output.show, output.count = line.hide, line.show, line.count
        yield


def _unwritten(client: Client, output: Output) -> int:
    """The result could not be written: what was done can be asked for again, as it stays kept."""
    error, token = output.failed, client.resume_token
    closed = isinstance(error, BrokenPipeError)     # whoever read our output has enough
    if token is not None:
        client.keep_replies()
        output.say("the request was executed, but its result could not be written: "
                   f"{error.strerror}; to get the result, repeat the command within 4 minutes with "
                   f"{output.resumed_with}--resume {token}")
    elif not closed:
        output.say(f"the result could not be written: {error.strerror}")
    return PIPE_CLOSED if closed else REFUSED
