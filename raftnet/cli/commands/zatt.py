"""mqclient zatt import: copies the data of a zatt node into the cluster.

zatt is another project, a replicated dictionary for Python. Its keys need not be strings.
"""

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

    stored = persist.read(arguments.directory)
    if stored.damage:  # a sentence that describes the damage in zatt's log
        if not arguments.damaged:
            output.say(
                f"{stored.damage}. Nothing was imported: use another node's directory, or "
                "add --damaged to import the entries before the damage"
            )
            return REFUSED
        output.say(stored.damage)

    # The outcome sorts the keys into `written`, `same` (the cluster already has this value), `kept`
    # (the cluster has another value, which stays) and `refused` (the key cannot be stored).
    outcome = importing.import_all(client, stored.data, arguments.overwrite)
    if output.as_json:
        output.document(
            {
                "imported": len(outcome.written),
                "same": len(outcome.same),
                "kept": list(map(_key_text, outcome.kept)),
                "refused": {_key_text(key): reason for key, reason in outcome.refused.items()},
            }
        )
    else:
        output.line(f"{len(outcome.written)} of {len(stored.data)} keys were imported")
    if outcome.same:
        output.say(f"{len(outcome.same)} already existed with the same value")
    if outcome.kept:
        names = ", ".join(map(_key_text, outcome.kept[:_NAMED_MAX]))
        if len(outcome.kept) > _NAMED_MAX:
            names += ", ..."
        output.say(
            f"{len(outcome.kept)} skipped because the cluster has a different value (use "
            f"--overwrite to replace it): {names}"
        )
    for key, reason in outcome.refused.items():
        output.say(f"{_key_text(key)} cannot be stored: {reason}")
    if outcome.refused:
        return REFUSED
    return DONE


def _key_text(key: object) -> str:
    if isinstance(key, str):
        return key
    return repr(key)
