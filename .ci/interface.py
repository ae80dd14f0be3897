"""Prints the public interface of the checkout in the current directory as JSON, for released.py.
It must also work with the newest release."""

import argparse
import contextlib
import enum
import glob
import importlib
import inspect
import json
import os
import runpy
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NoReturn
from unittest import mock

MODULES = (
    "raftnet.client",
    "raftnet.errors",
    "raftnet.tasks",
    "raftnet.zatt",
    "raftnet.zatt.client",
    "raftnet.zatt.client.refresh_policies",
    "tools.processes",
)
INTERNAL_PROGRAMS = ("exactlyonceworker",)  # only other tools start them
LIMIT_S = 60.0


def public_things() -> Iterator[tuple[str, Any]]:
    """Yield the library's names with their objects, and the members of its classes."""
    for name in MODULES:
        module = importlib.import_module(name)
        homes = (name, "raftnet.localcluster") if name == "tools.processes" else "raftnet"
        for word in getattr(module, "__all__", None) or [
            word
            for word, thing in vars(module).items()
            if word[0] != "_" and getattr(thing, "__module__", "").startswith(homes)
        ]:
            yield f"{name}.{word}", (thing := getattr(module, word))
            for member in dir(thing) if inspect.isclass(thing) else ():
                if member[0] != "_":
                    yield f"{name}.{word}.{member}", getattr(thing, member, None)


def parameters(thing: Any) -> list[tuple[str, str, bool]]:
    """Return the name and kind of each parameter, and whether it is required."""
    if not isinstance(thing, enum.EnumMeta) and not inspect.ismethoddescriptor(thing):
        with contextlib.suppress(TypeError, ValueError):  # it has no signature
            return [
                (each.name, each.kind.name, each.default is each.empty)
                for each in inspect.signature(thing).parameters.values()
            ]
    return []


class _Parsing(BaseException):
    """Stops a program that is about to parse its arguments, and carries its parser."""


def parser_of(program: str, *words: str) -> argparse.ArgumentParser:
    """Return the parser that a program builds for these words."""

    def stop(parser: argparse.ArgumentParser, *_: object, **__: object) -> NoReturn:
        raise _Parsing(parser)

    with (
        mock.patch.object(argparse.ArgumentParser, "parse_known_args", stop),
        mock.patch.object(argparse.ArgumentParser, "parse_known_intermixed_args", stop),
        mock.patch("sys.argv", [program, *words, "--help"]),
        mock.patch("signal.signal"),
    ):
        try:
            runpy.run_path(program, run_name="__main__")
        except _Parsing as parsing:
            return parsing.args[0]
    sys.exit(f"{program} has no parser")


def options(parser: argparse.ArgumentParser, *words: str) -> Iterator[str]:
    """Yield a command, its options with their abbreviations, and the same for its subcommands."""
    yield (command := " ".join(words))
    for name, action in parser._option_string_actions.items():
        yield f"{command} {name}"
        for prefix in (name[:end] for end in range(3, len(name))):
            exact = parser._option_string_actions.get(prefix)
            meant = [exact] if exact else [each[0] for each in parser._get_option_tuples(prefix)]
            if meant == [action]:
                yield f"{command} {prefix} for {name}"
    for word in subcommands(parser):
        inner = parser_of(*words, word)  # mqclient.py builds only the command that is named
        for each in (*words[1:], word):
            inner = subcommands(inner)[each]
        yield from options(inner, *words, word)


def subcommands(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser]:
    """Return the parsers of the subcommands, by name."""
    return next(
        (
            action.choices
            for action in parser._actions
            if isinstance(action, argparse._SubParsersAction)
        ),
        {},
    )


def routes() -> list[str]:
    """Return the HTTP routes and their parameters."""
    from tools.processes import HOST, free_ports, port_is_taken, wait_until

    listen, nobody = (f"{HOST}:{port}" for port in free_ports(2))
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(
            [
                sys.executable,
                "-m",
                "raftnet",
                "web",
                "--listen",
                listen,
                "-s",
                nobody,
                "--plots",
                f"{folder}/plots",
            ],
            stdout=subprocess.DEVNULL,
        ) as web,
    ):
        try:
            wait_until(lambda: port_is_taken(listen), LIMIT_S, "the web process listens")
            with urllib.request.urlopen(f"http://{listen}/openapi.json", None, LIMIT_S) as answer:
                paths = json.load(answer)["paths"]
        finally:
            web.kill()
    return [
        f"{method.upper()} {path} {name}".strip()
        for path, methods in paths.items()
        for method, route in methods.items()
        for name in ["", *(each.get("name", "") for each in route.get("parameters", ()))]
    ]


if __name__ == "__main__":
    sys.path[0] = os.getcwd()
    things = dict(public_things())
    programs = [
        "node.py",
        "mqclient.py",
        *(
            path
            for path in glob.glob("tools/*.py")
            if Path(path).stem not in INTERNAL_PROGRAMS
            and '"__main__"' in Path(path).read_text("utf-8")
        ),
    ]
    print(
        json.dumps(
            {
                "names": {name: parameters(thing) for name, thing in things.items()},
                "tuples": [
                    f"{name}({', '.join(thing._fields)})"
                    for name, thing in things.items()
                    if inspect.isclass(thing) and hasattr(thing, "_fields")
                ],
                "routes": routes(),
                "options": [each for path in programs for each in options(parser_of(path), path)],
            }
        )
    )
