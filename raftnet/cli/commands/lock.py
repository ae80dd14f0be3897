"""mqclient lock: runs a command while holding a lock. supervision/ starts and stops the command."""

import argparse
import errno
import os

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument
from raftnet.cli.exitstatus import NOTHING_THERE, REFUSED
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.locks import CommandLock
from raftnet.errors import LockError, NoAnswerError

COMMANDS = Commands()
_CANNOT_RUN, _NOT_FOUND, _SIGNALLED = 126, 127, 128  # as in shells


def _ttl(text: str) -> float:
    return kinds.ttl(text) or kinds.duration(text)  # the second refuses 0


@COMMANDS.add(
    "lock",
    (Section.KEYS, 4, "run a command while holding a lock"),
    "Run a command while holding a lock. Only one command or program in the cluster holds a lock "
    "at a time. Everything after -- is the command, which is run without a shell. Its environment "
    "variable RAFTNET_LOCK_NUMBER holds the fencing number, which is higher for each new holder."
    "\n\nIf the lock is lost or cannot be renewed in time, the command and all processes that it "
    "started get SIGTERM, and then SIGKILL.",
    argument(
        "key",
        metavar="NAME",
        type=kinds.key,
        help="the lock's name, which is a key; client.lock(NAME) in Python is the same lock",
    ),
    argument(
        "--wait",
        metavar="TIME",
        type=kinds.wait,
        help="exit with status 3 if the lock is "
        "not free within this time; 0 tries once (default: wait indefinitely)",
    ),
    argument(
        "--ttl",
        metavar="TIME",
        type=_ttl,
        default=10.0,
        help="if this machine dies, the "
        "lock expires after this time; the lock is renewed, so the command can take longer "
        "(default: 10s)",
    ),
    epilog="exit status: that of the command (128+N if signal N killed it), or\n"
    "    1  the lock was lost, or the request was refused\n"
    "    3  the lock was not free within --wait\n"
    "    4  the cluster did not reply\n"
    "  126  the command cannot be run\n"
    "  127  the command was not found",
    at_prompt=False,
    shows_progress=False,
    creates_names=True,
    takes_command=True,
    examples=(
        "lock backup -- ./backup.sh --full",
        "lock report --wait 0 -- make report",
        "lock deploy --ttl 1m -- sh -c './migrate && ./restart'",
    ),
)
def lock(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Acquire the lock, run the command and release the lock."""
    from raftnet.cli.supervision import holder  # slow to load, seldom needed

    name, words = arguments.key, arguments.words
    tell = output.say_once if output.stderr.isatty() else lambda text: None  # cron mails stderr
    held = CommandLock(
        client,
        name,
        arguments.ttl,
        arguments.wait,
        lambda owner: tell(f"the lock {name} is held by {owner}"),
    )
    runner = holder.Holder(held, arguments.ttl)
    try:
        if not held.acquire():
            return NOTHING_THERE
    except NoAnswerError as error:
        error.resume = None  # there is no --resume: the lock expires, if it was acquired
        raise
    except LockError as error:
        raise LockError(str(error).replace("ttl_s", "--ttl")) from error
    try:
        outcome = runner.run(words)
    finally:
        held.release()
    if outcome.errno:
        output.say(f"cannot run {words[0]!r}: {os.strerror(outcome.errno)}")
        return _NOT_FOUND if outcome.errno == errno.ENOENT else _CANNOT_RUN
    if outcome.stopped:
        reason = (
            "its key was deleted or changed, or the token is no longer valid"
            if outcome.stopped == holder.LOST
            else "it was not renewed in time, because the "
            "cluster was unavailable or this process was paused (see --ttl)"
        )
        output.say(f"lost the lock {name} and stopped the command: {reason}")
        return REFUSED
    return outcome.status if outcome.status >= 0 else _SIGNALLED - outcome.status
