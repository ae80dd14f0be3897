"""The commands that spread a store over several clusters: `shards` and its subcommands.

A *store* is a set of clusters, its *shards*. Each queue or key belongs to a *slot*, and each slot
to one shard. A *move* transfers some slots, with their data, to another shard. `Move.slots` is a
bit set, in which bit N stands for slot N.

After a change, every shard must be told the new map of slots. `unsynced` has one line of text for
each shard that could not be updated.
"""

import argparse
from collections.abc import Callable

from raftnet import shards
from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument
from raftnet.cli.exitstatus import DONE, REFUSED
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.values.checks import key_name
from raftnet.errors import MalformedError
from raftnet.shards.moves import MAX_SIZE, Move
from raftnet.wire.slots import slot_of
from raftnet.wire.text.describevalues import describe_name, readable_size

COMMANDS = Commands()
_NAMES = argument(
    "names", metavar="QUEUE", nargs="+", type=kinds.key, help="the name of a queue or a key"
)
_MAX_SIZE = argument(
    "--max-size",
    metavar="SIZE",
    type=kinds.size,
    default=MAX_SIZE,
    help="the most data to move "
    f"at once; more data means a longer pause (default: {readable_size(MAX_SIZE)})",
)
_RUN_AGAIN = " If it is interrupted, run it again."


def _numbers(text: str) -> list[int]:
    """Parse shard numbers that are separated by commas. Return them sorted, each only once."""
    return sorted({kinds.shard(part) for part in text.split(",")})


@COMMANDS.add(
    "shards",
    (Section.CLUSTER, 10, "list, add and rebalance shards, and move names"),
    "List the shards of the store. A shard is a cluster that owns some of the 1,024 slots, and "
    "each queue or key belongs to one slot. -s may name any shard.",
    examples=("shards", "shards add 10.0.0.4:5001", "shards rebalance"),
)
def list_shards(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print a row for each shard."""
    rows = shards.table(client)
    if output.as_json:
        output.document({"shards": rows})
    else:
        output.table(shards.TITLES, list(map(shards.cells, rows)))
    return DONE


@COMMANDS.add(
    "shards add",
    None,
    "Add a cluster as a new shard, and print its number. The cluster must hold "
    "no queues or keys, and must use the same secret file. It owns nothing until you run `shards "
    "rebalance` or `shards move`. The original cluster becomes shard 1." + _RUN_AGAIN,
    argument(
        "addresses",
        metavar="ADDRESS,...",
        type=kinds.server_list,
        help="one or more nodes of the new cluster, as host:port",
    ),
    examples=("shards add 10.0.0.4:5001",),
)
def add(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Add a shard and print its number."""
    number, unsynced = shards.add(client, arguments.addresses)
    if output.as_json:
        output.document({"number": number})
    else:
        output.line(str(number))
    _warn(unsynced, output)
    return DONE


@COMMANDS.add(
    "shards where",
    None,
    "Print the number of the shard that owns each name.",
    _NAMES,
    examples=("shards where orders mail",),
)
def where(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print the number of the shard that owns each named queue or key."""
    numbers = shards.where(client, list(map(key_name, arguments.names)))
    if output.as_json:
        output.document(numbers)
    else:
        output.lines(list(map(str, numbers)))
    return DONE


@COMMANDS.add(
    "shards move",
    None,
    "Move queues and keys to another shard, with everything else in their "
    "slots. Calls for these names wait during the move. Once it has started, the move completes "
    "even if this command is interrupted.",
    _NAMES,
    argument(
        "--to", metavar="N", type=kinds.shard, required=True, help="the number of the target shard"
    ),
    _MAX_SIZE,
    examples=("shards move orders mail --to 2",),
)
def move(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Move the named queues and keys to another shard, and print each move."""
    names = list(map(key_name, arguments.names))
    pronoun = "it"
    if len(names) > 1:
        pronoun = "them"
    return _run_moves(
        lambda on_move: shards.move(client, names, arguments.to, arguments.max_size, on_move),
        output,
        no_moves_text=f"nothing to move: shard {arguments.to} already has {pronoun}",
        names=names,
    )


@COMMANDS.add(
    "shards rebalance",
    None,
    "Give all shards the same number of slots, and about the same "
    "amount of data. This ignores their load." + _RUN_AGAIN,
    _MAX_SIZE,
    examples=("shards rebalance",),
)
def rebalance(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Even out the slots, and print each move."""
    return _run_moves(
        lambda on_move: shards.rebalance(client, arguments.max_size, on_move),
        output,
        no_moves_text="nothing to move: each shard has its share of the slots",
    )


@COMMANDS.add(
    "shards remove",
    None,
    "Move all slots of a shard to the others, and remove it from the store. "
    "Keep its nodes running for 10 more minutes, so that it can answer retries. The lowest shard "
    "holds the master copy of the tokens, and can be removed only if it is lost." + _RUN_AGAIN,
    argument(
        "shard",
        metavar="N",
        type=_numbers,
        help="the shard's number; with --accept-loss, several may be separated by commas",
    ),
    argument(
        "addresses",
        metavar="ADDRESS",
        nargs="*",
        type=kinds.node_address,
        help="with --accept-loss: a node of another shard that was restored, or whose "
        "addresses have all changed",
    ),
    _MAX_SIZE,
    argument(
        "--accept-loss",
        action="store_true",
        help="give up a shard that is lost for good, "
        "with all of its data; its slots start empty on the other shards. First make sure "
        "that none of its nodes is running, or can ever start again",
    ),
    examples=("shards remove 2", "shards remove 3 --accept-loss"),
)
def remove(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Remove a shard, after moving its slots to the other shards. Print each move.

    With --accept-loss, one or more shards are lost for good, so their data cannot be moved. Their
    slots start empty on the other shards, and the command prints what was lost.
    """
    number, *others = arguments.shard  # a list of shard numbers
    if arguments.accept_loss:
        losses, unsynced = shards.give_up(client, arguments.shard, arguments.addresses)
        for lost in arguments.shard:
            output.say(
                f"shard {lost} is given up: make sure that none of its nodes is running or "
                "ever starts again, because clients that still reach one would lose writes"
            )
        return _report(losses, unsynced, output)
    if others or arguments.addresses:
        raise MalformedError(
            "only --accept-loss takes several shards, or addresses: remove "
            "working shards one at a time, and give addresses to `shards sync`"
        )
    _run_moves(lambda on_move: shards.remove(client, number, arguments.max_size, on_move), output)
    output.say(f"shard {number} is removed: you can stop its nodes in 10 minutes")
    return DONE


@COMMANDS.add(
    "shards sync",
    None,
    "Give every shard the newest map, member addresses and tokens. Run this "
    "after a shard's members have changed, after it has missed a change while it was down, and "
    "after it was restored from a backup.",
    argument(
        "addresses",
        metavar="ADDRESS",
        nargs="*",
        type=kinds.node_address,
        help="a node of a shard whose addresses have all changed, or that was restored",
    ),
    argument(
        "--accept-loss",
        action="store_true",
        help="let a restored shard serve although slots "
        "have moved since its backup; the slots that it had received start empty",
    ),
    examples=("shards sync", "shards sync 10.0.0.7:5001 --accept-loss"),
)
def sync(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Update all shards, and name those that could not be updated."""
    losses, unsynced = shards.sync(client, arguments.addresses, arguments.accept_loss)
    return _report(losses, unsynced, output)


def _report(losses: list[str], unsynced: list[str], output: Output) -> int:
    """Print the outcome of `shards sync` or `shards remove --accept-loss`.

    `losses` are lines that describe the data that was given up. Return the exit status, which is
    REFUSED if a shard could not be updated.
    """
    if output.as_json:
        output.document({"losses": losses, "problems": unsynced})
    else:
        output.lines([*losses])
    _warn(unsynced, output)
    if unsynced:
        return REFUSED
    return DONE


def _run_moves(
    run: Callable[[shards.OnMove], list[str]],
    output: Output,
    no_moves_text: str = "",
    names: list[bytes] | None = None,
) -> int:
    """Call `run`, which moves slots between shards, and print each move.

    `run` gets a function to call after each move, and returns a line about each shard that it could
    not update. `names` are the queues and keys that the user asked to move.
    """
    moves: list[dict[str, object]] = []

    def on_move(move: Move) -> None:
        moves.append(
            {
                "from": move.source,
                "to": move.target,
                "slots": move.slots.bit_count(),
                "bytes": move.size,
                "seconds": round(move.seconds, 3),
            }
        )
        if not output.as_json:
            output.line(_move_line(move, names or []))

    unsynced = run(on_move)
    if output.as_json:
        output.document({"moves": moves})
    elif no_moves_text and not moves:
        output.line(no_moves_text)
    _warn(unsynced, output)
    return DONE


def _move_line(move: Move, names: list[bytes]) -> str:
    """Describe a finished move, including which of `names` it has moved."""
    slot_count = move.slots.bit_count()
    moved = f"{slot_count} slot"
    if slot_count > 1:
        moved += "s"
    moved_names = [name for name in names if move.slots & (1 << slot_of(name))]
    names_text = " ".join(map(describe_name, moved_names))
    if names_text:
        moved = f"{names_text} in {moved}"
    return (
        f"moved {moved} ({move.size:,} bytes) from shard {move.source} to shard {move.target} "
        f"in {move.seconds:.1f} s"
    )


def _warn(unsynced: list[str], output: Output) -> None:
    """Print the lines about shards that could not be updated, on stderr."""
    for line in unsynced:
        output.say(line)
