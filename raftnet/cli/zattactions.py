"""mqclient zatt import: the data of a node of zatt, into the cluster."""

import argparse
from collections.abc import Callable

from raftnet.cli import arguments as kinds
from raftnet.cli.output import Output
from raftnet.client.client import Client

_DONE, _REFUSED = 0, 1
_NAMED_MAX = 5              # keys in a line
_TEXT = """copy what a node of zatt has kept into the cluster, where programs find it with
raftnet.zatt. A key that has another value already keeps that. It can be repeated. Nodes of zatt may
differ: take the folder of the one that has the most"""


def add_command(command: Callable[..., argparse.ArgumentParser]) -> None:
    """The parser of `zatt import`; `command(name, action, text, within=...)` makes one."""
    zatt = command("zatt", None, "for those who come from zatt: zatt import")
    words = zatt.add_subparsers(metavar="WORD", title="words", required=True)
    parser = command("import", import_directory, " ".join(_TEXT.split()), within=words)
    parser.add_argument("directory", metavar="DIRECTORY", type=kinds.path,
                        help="the folder that its -s named, with the files log and compact")
    parser.add_argument("--overwrite", action="store_true",
                        help="replace the value of keys that have another one")
    parser.add_argument("--damaged", action="store_true",
                        help="where the log is damaged, take what stands before the damage")


def import_directory(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Copy the keys; prints how many."""
    from raftnet.zatt import importing, persist  # seldom needed
    found = persist.read(arguments.directory)
    if found.damage:
        output.say(found.damage + (
            "" if arguments.damaged else ". Nothing was imported: take the folder of another node, "
            "or add --damaged for what stands before that"))
        if not arguments.damaged:
            return _REFUSED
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
        output.say(f"{len(done.kept)} left alone, with another value (--overwrite replaces it): "
                   f"{_names(done.kept)}")
    for key, why in done.refused.items():
        output.say(f"{_text(key)} cannot be stored: {why}")
    return _REFUSED if done.refused else _DONE


def _text(key: object) -> str:
    return key if isinstance(key, str) else repr(key)


def _names(keys: list[object]) -> str:
    return ", ".join(map(_text, keys[:_NAMED_MAX])) + (", ..." if len(keys) > _NAMED_MAX else "")
