"""mqclient zatt import: copies the data of a zatt node into the cluster."""

import argparse

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, argument
from raftnet.cli.exitstatus import DONE, REFUSED
from raftnet.cli.output import Output
from raftnet.client.client import Client

COMMANDS = Commands()
_NAMED_MAX = 5  # keys named in one message

COMMANDS.add(
    "zatt", None, "Migrate data from zatt, a replicated dictionary for Python.", at_prompt=False
)


@COMMANDS.add(
    "zatt import",
    None,
    "Copy a zatt node's data into the cluster. Programs can then use the data "
    "through raftnet.zatt. A key that already exists with a different value is not changed, so it "
    "is safe to repeat the import. If the zatt nodes differ, use the directory of the node that "
    "has the most data.",
    argument(
        "directory",
        metavar="DIRECTORY",
        type=kinds.path,
        help="the zatt node's storage directory (its -s option), which contains the files log "
        "and compact",
    ),
    argument(
        "--overwrite",
        action="store_true",
        help="overwrite keys that already exist with a different value",
    ),
    argument(
        "--damaged",
        action="store_true",
        help="if zatt's log is damaged, import the entries before the damage",
    ),
    at_prompt=False,
    examples=("zatt import zatt.persist",),
)
def import_directory(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Copy the keys and print how many were imported."""
    from raftnet.zatt import importing, persist  # seldom needed

    found = persist.read(arguments.directory)
    if found.damage:
        output.say(
            found.damage
            + (
                ""
                if arguments.damaged
                else ". Nothing was imported: use another node's directory, or "
                "add --damaged to import the entries before the damage"
            )
        )
        if not arguments.damaged:
            return REFUSED
    done = importing.import_all(client, found.data, arguments.overwrite)
    if output.as_json:
        output.document(
            {
                "imported": len(done.written),
                "same": len(done.same),
                "kept": list(map(_text, done.kept)),
                "refused": {_text(key): why for key, why in done.refused.items()},
            }
        )
    else:
        output.line(f"{len(done.written)} of {len(found.data)} keys were imported")
    if done.same:
        output.say(f"{len(done.same)} already existed with the same value")
    if done.kept:
        names = ", ".join(map(_text, done.kept[:_NAMED_MAX]))
        output.say(
            f"{len(done.kept)} skipped because the cluster has a different value (use "
            "--overwrite to replace it): "
            f"{names}{', ...' if len(done.kept) > _NAMED_MAX else ''}"
        )
    for key, why in done.refused.items():
        output.say(f"{_text(key)} cannot be stored: {why}")
    return REFUSED if done.refused else DONE


def _text(key: object) -> str:
    return key if isinstance(key, str) else repr(key)
