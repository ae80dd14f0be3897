"""Prints the public interface of the checkout in the current directory as JSON, for released.py.

The only argument is the folder of a release. Its user manual decides which of the library's names
are public, and which options of the tools. This file must also work with that release.
"""

import argparse
import contextlib
import enum
import importlib
import inspect
import json
import os
import re
import runpy
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NoReturn
from unittest import mock

# The manual refers to the help of these programs, so all of their options are public.
PROGRAMS = ("node.py", "mqclient.py", "tools/localcluster.py")
# The manual promises every name that these modules export.
EXPORTING = ("raftnet.client", "raftnet.tasks", "raftnet.zatt.client.refresh_policies")
# The manual names these in settings and in its text, without an import statement.
NAMED_IN_TEXT = (
    "raftnet.celery.Backend",
    "raftnet.celery.Transport",
    "raftnet.tasks.django.Backend",
    "raftnet.zatt.client.DistributedDict",
)
REFERENCE = "raftnet/docs/reference"


def user_manual(root: Path) -> str:
    """Return the text of all pages that are written for users."""
    pages = [root / "README.md", root / "protocol.md", *root.glob("raftnet/docs/**/*.md")]
    return "\n".join(page.read_text("utf-8") for page in pages if page.parent.name != "internals")


# --- the library


def find(module: str, name: str) -> Iterator[tuple[str, Any]]:
    """Yield the full name and the object, such as for "Queue.enqueue", if the module has it."""
    with contextlib.suppress(AttributeError, ModuleNotFoundError):
        thing = importlib.import_module(module)
        for word in name.split("."):
            thing = getattr(thing, word)
        yield f"{module}.{name}", thing


def documented_things(release: Path) -> Iterator[tuple[str, Any]]:
    """Yield the items of the reference with their async twins, and the manual's other imports."""
    reference = (release / REFERENCE / "python.md").read_text("utf-8")
    for item in re.findall(r"(?m)^- `([\w.]+)", reference):
        for module in ("raftnet", "raftnet.tasks"):
            yield from find(module, item)
            yield from find(module, f"Async{item}")
    imports = re.findall(r"from (raftnet[\w.]*) import ([\w, ]+)", user_manual(release))
    for module, names in imports:
        for name in names.split(","):
            yield from find(module, name.strip())
    for path in NAMED_IN_TEXT:
        yield from find(*path.rsplit(".", 1))


def fields(kind: type, manual: str) -> Iterator[tuple[str, Any]]:
    """Yield all fields of a tuple or an enum, and those of another class that the manual names."""
    has_only_fields = issubclass(kind, (tuple, enum.Enum))
    for name, value in inspect.getmembers(kind):
        if name.startswith("_") or callable(value):
            continue
        if has_only_fields or re.search(rf"[`.]{name}\b", manual):
            yield name, value


def exported_things(manual: str) -> Iterator[tuple[str, Any]]:
    """Yield the names that the modules of EXPORTING export, and the fields of their types."""
    for path in EXPORTING:
        module = importlib.import_module(path)
        own_classes = [
            name
            for name, thing in inspect.getmembers(module, inspect.isclass)
            if thing.__module__ == path
        ]
        for name in getattr(module, "__all__", own_classes):
            thing = getattr(module, name)
            yield f"{path}.{name}", thing
            if inspect.isclass(thing):
                for field, value in fields(thing, manual):
                    yield f"{path}.{name}.{field}", value


def parameters(thing: Any) -> list[tuple[str, str, bool]]:
    """Return the name and kind of each parameter, and whether it is required."""
    if not isinstance(thing, enum.EnumMeta) and not inspect.ismethoddescriptor(thing):
        with contextlib.suppress(TypeError, ValueError):  # it has no signature
            return [
                (each.name, each.kind.name, each.default is each.empty)
                for each in inspect.signature(thing).parameters.values()
            ]
    return []


# --- the commands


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
    """Yield a command and the options in its help, and the same for its subcommands."""
    yield (command := " ".join(words))
    for name, action in parser._option_string_actions.items():
        if action.help != argparse.SUPPRESS:
            yield f"{command} {name}"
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


def tool_options(release: Path) -> Iterator[str]:
    """Yield the tools that the manual runs, with those of their options that it shows."""
    shown: dict[str, set[str]] = {}
    for tool, line in re.findall(r"python3 (tools/\w+\.py)([^`|\n]*)", user_manual(release)):
        shown.setdefault(tool, {tool}).update(line.split())
    for tool, words in shown.items():
        if os.path.exists(tool):
            for option in options(parser_of(tool), tool):
                if words.issuperset(option.split()):
                    yield option


# --- the tables of the reference


def table_rows(page: str, first_cell: str) -> Iterator[list[str]]:
    """Yield the cells of each row whose first cell is code that matches this pattern.

    These are this checkout's own pages. tests/project/documents checks that they agree with its
    code.
    """
    for line in Path(REFERENCE, page).read_text("utf-8").splitlines():
        if re.match(rf"\| `{first_cell}` \|", line):
            yield [cell.strip() for cell in line.replace("`", "").split("|")[1:-1]]


def routes() -> Iterator[str]:
    """Yield the HTTP routes and their parameters."""
    for route, *_, names in table_rows("routes.md", r"[A-Z]+ /\S*"):
        yield route
        for name in re.findall(r"[\w-]+", names):
            yield f"{route} {name}"


def metrics() -> Iterator[str]:
    """Yield each metric with its type, its labels and the listed values of those labels."""
    for name, kind, labels, *_ in table_rows("metrics.md", r"\w+"):
        yield f"{name} ({kind})"
        for label in re.findall(r"\w+", labels):
            yield f"{name} {label}"


def interface(release: Path) -> dict[str, Any]:
    """Return each part of the interface, by its name."""
    exported = dict(exported_things(user_manual(release)))
    signatures = {name: parameters(thing) for name, thing in documented_things(release)}
    program_options = [each for path in PROGRAMS for each in options(parser_of(path), path)]
    return {
        "names": {name: [] for name in exported} | signatures,
        "tuples": [
            f"{name}({', '.join(thing._fields)})"
            for name, thing in exported.items()
            if inspect.isclass(thing) and hasattr(thing, "_fields")
        ],
        "options": sorted({*program_options, *tool_options(release)}),
        "variables": [name for name, *_ in table_rows("options.md", r"[A-Z_]+")],
        "routes": list(routes()),
        "metrics": list(metrics()),
    }


if __name__ == "__main__":
    sys.path[0] = os.getcwd()
    print(json.dumps(interface(Path(sys.argv[1]))))
