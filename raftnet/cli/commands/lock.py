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
# Exit statuses, as in shells.
_CANNOT_RUN = 126
_NOT_FOUND = 127
_SIGNAL_STATUS_BASE = 128  # the signal's number is added


def _ttl(text: str) -> float:
    """Parse --ttl, which must be a valid time to live and greater than 0."""
    seconds = kinds.ttl(text)
    if not seconds:
        # `kinds.ttl` accepts 0, but a lock does not. `kinds.duration` refuses 0 with an error.
        return kinds.duration(text)
    return seconds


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
    creates_names=True,  # the command creates a key, so a name that looks mistyped is refused
    takes_command=True,
    examples=(
        "lock backup -- ./backup.sh --full",
        "lock report --wait 0 -- make report",
        "lock deploy --ttl 1m -- sh -c './migrate && ./restart'",
    ),
)
def lock(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Acquire the lock, run the user's command, and release the lock.

    Return the command's exit status. If it did not run, or was stopped because the lock was lost,
    return a status that says so.
    """
    from raftnet.cli.supervision import holder  # slow to load, seldom needed

    name = arguments.key
    words = arguments.words  # the user's command, which follows --
    is_terminal = output.stderr.isatty()

    def say_owner(owner: str) -> None:
        if is_terminal:  # cron would send a mail for any output on stderr
            output.say_once(f"the lock {name} is held by {owner}")

    command_lock = CommandLock(client, name, arguments.ttl, arguments.wait, say_owner)
    runner = holder.Holder(command_lock, arguments.ttl)
    try:
        if not command_lock.acquire():  # the lock was not free within --wait
            return NOTHING_THERE
    except NoAnswerError as error:
        error.resume = None  # do not offer --resume; if the lock was acquired, it expires
        raise
    except LockError as error:  # name the option instead of the library's parameter
        raise LockError(str(error).replace("ttl_s", "--ttl")) from error
    try:
        outcome = runner.run(words)
    finally:
        command_lock.release()

    if outcome.errno:
        output.say(f"cannot run {words[0]!r}: {os.strerror(outcome.errno)}")
        if outcome.errno == errno.ENOENT:
            return _NOT_FOUND
        return _CANNOT_RUN
    if outcome.stopped:
        was_revoked = outcome.stopped == holder.LOST  # otherwise the lock was about to expire
        if was_revoked:  # "the token" is the client's access token
            reason = "its key was deleted or changed, or the token is no longer valid"
        else:
            reason = (
                "it was not renewed in time, because the "
                "cluster was unavailable or this process was paused (see --ttl)"
            )
        output.say(f"lost the lock {name} and stopped the command: {reason}")
        return REFUSED
    if outcome.status < 0:  # a signal killed the command
        signal_number = -outcome.status
        return _SIGNAL_STATUS_BASE + signal_number
    return outcome.status
