"""Finds the library's public calls and their parameters by introspection."""

import inspect
from typing import NamedTuple

from raftnet import client, tasks
from raftnet.client.calls.transactions import _VERBS
from raftnet.client.values.settings import NAMES as SETTINGS
from raftnet.tasks.app import _Options as TaskOptions
from raftnet.tasks.calls import Options as CallOptions
from raftnet.tasks.testing import TestCluster

# Programs create these. The library creates the instances of all other public classes.
CONSTRUCTED = {"App", "AsyncClient", "Client", "Reject", "Retry"}

# Public in name only: other parts of raftnet call them.
INTERNAL = {
    "Call": "body delay operation with_headers",
    "Client": "learn",
    "Counts": "of",
    "Endpoint": "at only",
    "JobOutcome": "of",
    "JobProgress": "of",
    "LeasedMessage": "note_end",
    "QueueStatistics": "of",
    "Statistics": "rows",
    "TestCluster": "awaited note_interrupted patience report run_loop warn_once",
}

# The names that a `**options` accepts.
KEYWORDS = {
    "App.task": TaskOptions.__annotations__,
    "App.configure": SETTINGS,
    "Queue.configure": SETTINGS,
    "Task.using": CallOptions.__annotations__,
}
# These pass the arguments of the user's function on, or only explain that an option is unknown.
PASSED_ON = {"args", "kwargs", "unknown"}


class PublicCall(NamedTuple):
    """A method or a constructor. The functions of raftnet.tasks belong to the owner "Workflow", and
    the operations of `execute` to "Transaction"."""

    owner: str
    name: str
    parameters: list[str]
    required: list[str]
    positional: list[str]  # these cannot be passed by name

    @property
    def title(self):
        """The name in the tables, which an asyncio class shares with its blocking one."""
        return f"{self.owner.removeprefix('Async')}.{self.name}"


def public_calls():
    """Return every public call that has parameters."""
    found = list(_transactions())
    for owner, name, function in _functions():
        if name not in INTERNAL.get(owner.removeprefix("Async"), "").split():
            found.append(_described(owner, name, function))
    return [call for call in found if call.parameters]


def _functions():
    public = {name: getattr(module, name) for module in (client, tasks) for name in module.__all__}
    for name, value in (public | {"TestCluster": TestCluster}).items():
        if inspect.isfunction(value):
            yield "Workflow" if name in tasks.__all__ else "Module", name, value
        elif inspect.isclass(value):
            if name in CONSTRUCTED:
                yield name, "__init__", value.__init__
            for method, function in inspect.getmembers(value, _is_method):
                is_ours = (getattr(function, "__module__", None) or "").startswith("raftnet")
                if is_ours and not method.startswith("_"):
                    yield name, method, function


def _is_method(member):
    return inspect.isroutine(member) and callable(member)  # a cached_property is a routine too


def _described(owner, name, function):
    call = PublicCall(owner, name, [], [], [])
    for parameter in inspect.signature(function).parameters.values():
        if parameter.name == "self" or parameter.name in PASSED_ON:
            continue
        if parameter.kind == parameter.VAR_KEYWORD:
            call.parameters.extend(KEYWORDS[call.title])
            continue
        call.parameters.append(parameter.name)
        if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL):
            call.positional.append(parameter.name)
        if parameter.default is parameter.empty or parameter.name in call.positional:
            call.required.append(parameter.name)
    return call


def _transactions():
    for verb, (_, optional, needed) in _VERBS.items():
        yield PublicCall("Transaction", verb, [verb, *needed, *optional], [verb, *needed], [])
