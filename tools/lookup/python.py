"""The public classes and functions of the library, with their signatures.

Most descriptions are the first paragraph of a docstring. The members of Client, Queue and
LeasedMessage are described in the page itself, and keep that text when the page is generated again.
"""

import inspect
import re
from collections.abc import Callable
from typing import Any

from raftnet import client, tasks
from tools.lookup import markdown

UNDESCRIBED = "NO DESCRIPTION: write one here."
_DESCRIBED_IN_THE_PAGE = ("Client", "Queue", "LeasedMessage")
# Only raftnet's own programs need these members.
_PLUMBING = {
    "Client.awaited",
    "Client.known_members",
    "Client.known_nodes",
    "Client.learn",
    "Client.longest_s",
    "Client.shard_map",
    "LeasedMessage.note_end",
    "Queue.enqueue_command",
}
_LITERALS = (type(None), bool, int, float, str, bytes)
_ITEM = re.compile(r"^- `(?P<name>[\w.]+).*\n(?P<description>(?:  .*\n)+)", re.MULTILINE)


def part(name: str, previous: str) -> str:
    """Return all public members of a class that the page describes. Any other `name` is a list of
    the names to describe, such as "App App.task current"."""
    if name in _DESCRIBED_IN_THE_PAGE:
        return _all_members(name, previous)
    items = []
    for each in name.split():
        value = _resolve(each)
        summary = (inspect.getdoc(value) or UNDESCRIBED).partition("\n\n")[0]
        if summary.endswith(":"):  # an example follows in the docstring
            summary = summary.removesuffix(":") + "."
        items.append(markdown.item(_usage(each, value), summary))
    return "".join(items)


def _all_members(class_name: str, previous: str) -> str:
    descriptions = {}
    for found in _ITEM.finditer(previous):
        descriptions[found["name"]] = " ".join(found["description"].split())

    members = {class_name: _resolve(class_name)}
    for name, value in inspect.getmembers(members[class_name]):
        if not name.startswith("_") and f"{class_name}.{name}" not in _PLUMBING:
            members[f"{class_name}.{name}"] = value
    return "".join(
        markdown.item(_usage(name, value), descriptions.get(name, UNDESCRIBED))
        for name, value in members.items()
    )


def _resolve(name: str) -> Any:
    """Return the public object with a name such as "Job" or "Job.result"."""
    public_name, _, member = name.partition(".")
    if public_name in tasks.__all__:
        value = getattr(tasks, public_name)
    else:
        value = getattr(client, public_name)
    if member:
        return getattr(value, member)
    return value


def _usage(name: str, value: Any) -> str:
    """Return the name with its parameters, if a program calls it."""
    is_constructed = name in ("App", "Client", "Reject", "Retry")
    if not is_constructed and not inspect.isfunction(value):
        return name
    if inspect.iscoroutinefunction(value):
        return f"{name}{_signature(value)} (async)"
    return f"{name}{_signature(value)}"


def _signature(function: Callable[..., Any]) -> str:
    """Return the parameters without annotations, which Python versions print differently."""
    parameters = []
    for parameter in inspect.signature(function).parameters.values():
        if parameter.name == "self" or parameter.name.startswith("_"):
            continue
        default = parameter.default
        if default is not parameter.empty and type(default) not in _LITERALS:
            default = ...
        parameters.append(parameter.replace(annotation=parameter.empty, default=default))
    return str(inspect.Signature(parameters)).replace("Ellipsis", "...")
