"""mqclient zatt import: copies the data of a zatt node into the cluster."""

import argparse

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, argument
from raftnet.cli.exitstatus import DONE, REFUSED
from raftnet.cli.output import Output
from raftnet.client.client import Client

COMMANDS = Commands()
_NAMED_MAX = 5              # keys named in one message

COMMANDS.add("zatt", None, "for those who come from zatt: zatt import", at_prompt=False)


@COMMANDS.add(
    "zatt import", None, "copy what a node of zatt has kept into the cluster, where programs find "
    "it with raftnet.zatt. A key that has another value already keeps that. It can be repeated. "
    "Nodes of zatt may differ: take the folder of the one that has the most",
    argument("directory", metavar="DIRECTORY", type=kinds.path,
             help="the folder that its -s named, with the files log and compact"),
    argument("--overwrite", action="store_true",
             help="replace the value of keys that have another one"),
    argument("--damaged", action="store_true",
             help="where the log is damaged, take what stands before the damage"),
    at_prompt=False)
def import_directory(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Copy the keys and print how many were imported."""
    from raftnet.zatt import importing, persist  # seldom needed
    found = persist.read(arguments.directory)
    if found.damage:
        output.say(found.damage + (
            "" if arguments.damaged else ". Nothing was imported: take the folder of another node, "
            "or add --damaged for what stands before that"))
        if not arguments.damaged:
            return REFUSED
    done = importing.import_all(client, found.data, arguments.overwrite)
    if output.as_json:
        output.document({"imported": len(done.written), "same": len(done.same),
                         "kept": list(map(_text, done.kept)),
                         "refused": {_text(key): why for key, why in done.refused.items()}})
    else:
        output.line(f"{len(done.written)} of {len(found.data)} keys were imported")
    if done.same:
        output.say(f"{len(done.same)} were there already")
    if done.kept:
        names = ", ".join(map(_text, done.kept[:_NAMED_MAX]))
        output.say(f"{len(done.kept)} left alone, with another value (--overwrite replaces it): "
                   f"{names}{', ...' if len(done.kept) > _NAMED_MAX else ''}")
    for key, why in done.refused.items():
        output.say(f"{_text(key)} cannot be stored: {why}")
    return REFUSED if done.refused else DONE


def _text(key: object) -> str:
    return key if isinstance(key, str) else repr(key)
