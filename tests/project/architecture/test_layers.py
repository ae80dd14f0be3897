"""The rules of the house that a program can check: who imports whom, what is never imported,
lengths, and what lies where.

Imports point down only (raftnet/README.md). A new file must be given its place here.
"""

import ast
import functools
import gc
import graphlib
import os
import pathlib
import re
import shutil
import subprocess
import sys
import unittest
from collections.abc import Iterable, Iterator

from tests.support import checkout
from tools.processes import ROOT

FUNCTION_LINES_MAX = 80
COLUMNS_MAX = 100

TOP_LEVEL = {"README.md", "protocol.md", "pyproject.toml", "node.py", "mqclient.py", "raftnet",
             "tests", "tools"}

UNMARKED = "tests/tools/delayed_bench.py"       # a long test, named in .ruff.toml
# These share their private attributes with each other.
CLIENT_AND_POOL = ("raftnet.client.", "raftnet.workers.")
# These use both through their public attributes only.
CLIENT_USERS = ("raftnet.cli.", "raftnet.web.", "raftnet.report.", "raftnet.zatt.",
                "raftnet.tasks.", "raftnet.celery.", "raftnet.shards.")

# The only imports that may point up and close a cycle; none runs when its module is imported. The
# executor holds the parts that it calls, a message knows its client, and `raftnet` offers the names
# of the library.
EXECUTOR_TYPE = "if TYPE_CHECKING:\n    from raftnet.machine.executor import Executor"
NAMING_THE_CLIENT = ("raftnet", "raftnet.client.values.receipts")
DEFERRED_CLIENT = re.compile(r"(?m)^( +)(from raftnet\.(client|tasks) import .*"
                             r"|import raftnet\.client)$")
# The client's only imports of workers/, none of which runs at import either: Client.work and
# Queue.work start a pool, and tools like PyInstaller must find the worker process.
CLIENT_TO_WORKERS = {("raftnet.client.client", "raftnet.workers.pool"),
                     ("raftnet.client.queue", "raftnet.workers.pool"),
                     ("raftnet.client", "raftnet.workers.worker")}

# What each part may import of the project, itself included. A part is the longest prefix here.
_GROUND = {"raftnet", "raftnet.errors", "raftnet.config", "raftnet.limits", "raftnet.manual",
           "raftnet.annotations"}
_CORE = {"raftnet.raft"} | _GROUND
_WIRE = {"raftnet.wire"} | _GROUND
_MACHINE = {"raftnet.machine"} | _CORE | _WIRE
_CONTENTS = {f"raftnet.machine.{name}" for name in ("contents", "containers", "paging")} | _WIRE
_STORAGE = {"raftnet.storage"} | _CORE | _WIRE
# What the parts of a node share, and what that is made of. These know nothing of the parts.
_SHARED = {f"raftnet.node.{name}" for name in (
    "logs.actionlog", "logs.terminal", "replicatedtime", "serving.costly", "serving.gateway",
    "snapshots.rebuild", "membership.bootstrap", "membership.joining", "membership.knownpeers",
    "membership.phases", "ports", "damage")}
_BELOW_PARTS = {"raftnet.node.state"} | _SHARED | _MACHINE | _STORAGE
# All of a node but replica.py, which holds the parts together: no part knows that.
_NODE = ({f"raftnet.node.{name}" for name in (
    "state", "serving", "membership", "snapshots", "applier", "leadership", "messagecheck",
    "auth", "capacity", "logs", "schedules", "repair", "timekeeper")}
         | _SHARED | _MACHINE | _STORAGE)
_INPUT = {"raftnet.input", "raftnet.wire.address"} | _GROUND
_SECURITY = {"raftnet.security"} | _INPUT
_SYSTEM = {"raftnet.server.system", "raftnet.node.ports"} | _INPUT
_NETWORK = ({"raftnet.server.network", "raftnet.childprocess", "raftnet.node.replica"}
            | _SYSTEM | _SECURITY | _NODE)
_SERVER = {"raftnet.server"} | _NETWORK
# The client's own layers, from the bottom up. Its public classes may import all of them.
_BELOW_CLIENT = ({"raftnet.raft.entry", "raftnet.raft.membership", "raftnet.loading"}
                 | _SECURITY | _WIRE)
_RULES = {"raftnet.client.core", "raftnet.client.values"} | _BELOW_CLIENT
_CALLS = {"raftnet.client.calls"} | _RULES
_BLOCKING = {"raftnet.client.blocking", "raftnet.client.base"} | _CALLS
_BACKUP_FILES = {"raftnet.storage.syncing", "raftnet.storage.storearchive"}
_CLIENT = {"raftnet.client"} | _BACKUP_FILES | _BELOW_CLIENT
_SHARD_RULES = {f"raftnet.shards.{name}" for name in ("moves", "moveplans", "moveroom", "recovery")}
_ACTIVITY = {"raftnet.workers.activity"}
_WORKERS = {"raftnet.workers"} | _CLIENT
# The layers of raftnet.tasks, from the bottom up. Its public classes and testing/ may import all.
_SERIALIZATION = {"raftnet.tasks.serialization", "raftnet.tasks.formerlayout"} | _WORKERS
_TASK_BASICS = {f"raftnet.tasks.{name}" for name in (
    "calls", "connection", "headers", "origins", "policies", "runningjob", "tracing")}
_BELOW_WORKFLOWS = _TASK_BASICS | _SERIALIZATION
_WORKFLOWS = {"raftnet.tasks.workflows"} | _BELOW_WORKFLOWS
_DELIVERY = {"raftnet.tasks.delivery"} | _WORKFLOWS
_RUNNING = {"raftnet.tasks.running", "raftnet.tasks.integrations"} | _DELIVERY
_REPORT = {"raftnet.report"} | _ACTIVITY | _CLIENT
_API = {f"raftnet.web.{name}" for name in (
    "api", "http", "idempotency", "joining", "metrics", "service", "streams")} | _REPORT
FLOORS = {
    "raftnet": set(),
    "raftnet.annotations": {"raftnet.sourceimports"},
    "raftnet.sourceimports": set(),
    "raftnet.errors": set(),
    "raftnet.config": {"raftnet.limits"},
    "raftnet.limits": set(),
    "raftnet.celeryplugin": {"raftnet.kombuplugin"},
    "raftnet.childprocess": set(),
    "raftnet.kombuplugin": set(),
    "raftnet.loading": set(),
    "raftnet.manual": set(),
    "raftnet.termination": set(),
    "raftnet.raft": _CORE,
    "raftnet.wire": _WIRE,
    "raftnet.input": _INPUT,
    "raftnet.security": _SECURITY,
    "raftnet.wire.raftmessages": _CORE | _WIRE,
    "raftnet.wire.text": _WIRE,
    "raftnet.machine": _MACHINE,
    "raftnet.machine.containers": {"raftnet.machine.containers"},
    "raftnet.machine.paging": {"raftnet.machine.paging"} | _GROUND,
    "raftnet.machine.contents": _CONTENTS,
    "raftnet.machine.clients": {"raftnet.machine.clients"} | _CONTENTS,
    "raftnet.machine.operations": {"raftnet.machine.operations", "raftnet.machine.sharding.table"}
                                  | _CONTENTS,
    "raftnet.storage": _STORAGE,
    "raftnet.storage.syncing": set(),
    "raftnet.node": _NODE,
    "raftnet.node.replica": _NODE,
    "raftnet.node.logs": {"raftnet.node.logs"} | _BELOW_PARTS,
    "raftnet.node.auth": {"raftnet.node.auth", "raftnet.node.serving.watches"} | _BELOW_PARTS,
    "raftnet.node.capacity": {"raftnet.node.capacity", "raftnet.node.serving.watches",
                              "raftnet.node.snapshots"} | _BELOW_PARTS,
    "raftnet.node.schedules": {"raftnet.node.schedules", "raftnet.node.capacity",
                               "raftnet.input.timetable", "raftnet.input.ticktimes"} | _BELOW_PARTS,
    "raftnet.node.repair": {"raftnet.node.repair", "raftnet.node.snapshots"} | _BELOW_PARTS,
    "raftnet.node.state": _SHARED | _MACHINE | _STORAGE,
    **{part: _MACHINE | _STORAGE for part in _SHARED},
    "raftnet.node.logs.actionlog": {"raftnet.node.logs.terminal"},
    "raftnet.node.serving.gateway": {"raftnet.node.serving.costly"} | _MACHINE | _STORAGE,
    "raftnet.node.ports": {"raftnet.node.snapshots.rebuild", "raftnet.node.snapshots.capture",
                           "raftnet.wire.durations",
                           "raftnet.wire.statistics"} | _CORE,
    "raftnet.node.snapshots.restore": {"raftnet.node.snapshots.rebuild"} | _MACHINE | _STORAGE,
    "raftnet.server": _SERVER,
    "raftnet.server.auth": {"raftnet.server.auth"} | _NETWORK,
    "raftnet.server.network": _NETWORK,
    "raftnet.server.system": _SYSTEM,
    "raftnet.server.system.descriptors": set(),
    "raftnet.localcluster": {"raftnet.localcluster", "raftnet.client", "raftnet.termination",
                             "raftnet.shards", "raftnet.childprocess"}
                            | _SECURITY | _STORAGE,
    "raftnet.__main__": {"raftnet.server.command", "raftnet.localcluster", "raftnet.web",
                         "raftnet.cli", "raftnet.loading"},
    "raftnet.client": _CLIENT,
    "raftnet.client.core": _RULES,
    "raftnet.client.values": _RULES,
    "raftnet.client.calls": _CALLS,
    "raftnet.client.base": _CALLS,
    "raftnet.client.blocking": _BLOCKING,
    "raftnet.client.admin": {"raftnet.client.admin"} | _BACKUP_FILES | _BLOCKING,
    "raftnet.client.internal": _CLIENT,
    "raftnet.shards": {"raftnet.shards"} | _CLIENT,
    **{module: _SHARD_RULES | _CALLS for module in _SHARD_RULES},
    "raftnet.workers": _WORKERS,
    "raftnet.workers.activity": _ACTIVITY | _CALLS,
    "raftnet.workers.core": {"raftnet.workers.core", "raftnet.workers.attempts"} | _CALLS,
    "raftnet.workers.job": {"raftnet.workers.job", "raftnet.workers.attempts"} | _CLIENT,
    "raftnet.tasks": {"raftnet.tasks"} | _WORKERS,
    **{module: _BELOW_WORKFLOWS for module in _TASK_BASICS},
    "raftnet.tasks.tracing": {"raftnet.tasks.integrations.spans"} | _BELOW_WORKFLOWS,
    "raftnet.tasks.formerlayout": set(),
    "raftnet.tasks.serialization": _SERIALIZATION,
    "raftnet.tasks.workflows": _WORKFLOWS,
    "raftnet.tasks.workflows.aio": _WORKFLOWS,
    "raftnet.tasks.delivery": _DELIVERY,
    "raftnet.tasks.running": _RUNNING,
    "raftnet.tasks.integrations": _RUNNING,
    "raftnet.tasks.testing.memory": {f"raftnet.tasks.testing.{name}" for name in (
        "locks", "offline", "queues")} | _CLIENT | _MACHINE,
    "raftnet.celery": {"raftnet.celery", "raftnet.celeryplugin"} | _ACTIVITY | _CLIENT,
    "raftnet.report": _REPORT,
    "raftnet.cli": {"raftnet.cli", "raftnet.termination"} | _REPORT,
    "raftnet.cli.commands.shards": {"raftnet.cli", "raftnet.shards"} | _REPORT,
    "raftnet.cli.commands.work": {"raftnet.cli", "raftnet.workers.pool"} | _REPORT,
    "raftnet.cli.supervision": {"raftnet.cli.supervision", "raftnet.childprocess"} | _CLIENT,
    "raftnet.cli.display.replayed": {"raftnet.machine"} | _REPORT,
    "raftnet.web": {"raftnet.web", "raftnet.termination", "raftnet.server.system.descriptors",
                    "raftnet.storage.defaultpaths"} | _REPORT,
    "raftnet.web.api": _API,
    "raftnet.web.api.shards": {"raftnet.shards"} | _API,
    "raftnet.web.auth": {"raftnet.web.auth"} | _API,
    "raftnet.zatt": {"raftnet.zatt"} | _CLIENT,
    "raftnet.zatt.zattd": {"raftnet.zatt.command", "raftnet.loading"},
    "raftnet.zatt.settings": {"raftnet.server.configfile"} | _SECURITY,
    "raftnet.zatt.command": {"raftnet.zatt.settings", "raftnet.server",
                             "raftnet.storage.defaultpaths"} | _INPUT,
    "raftnet.cli.commands.zatt": {"raftnet.cli", "raftnet.zatt"} | _CLIENT,
    "raftnet.web.http": {"raftnet.web.http"},       # knows nothing of raftnet
    "tools.simulation": {"tools.simulation", "raftnet.node.replica", "raftnet.client"}
                        | _SHARD_RULES | _NODE,
    "node": {"raftnet.server.command", "raftnet.loading"},
    "mqclient": {"raftnet.cli", "raftnet.loading"},
    "tools": {"raftnet", "tools"},
    "tests": {"raftnet", "tools", "tests"},
}
# A part does not import this folder, although the folder lies inside the part.
ABOVE_THEIR_PART = {"raftnet.wire": "raftnet.wire.text",
                    "raftnet.client": "raftnet.client.internal",
                    "raftnet.tasks.workflows": "raftnet.tasks.workflows.aio"}
# The only modules that import more than the standard library; a package stands for its modules.
_DJANGO = {"django", "django_tasks"}
THIRD_PARTY = {"raftnet.tasks.django": _DJANGO | {"asgiref"},
               "raftnet.tasks.integrations": _DJANGO | {"asgiref", "opentelemetry", "sentry_sdk"},
               "raftnet.celery": {"celery", "kombu"},
               "raftnet.celeryplugin": {"celery", "click"},
               "raftnet.kombuplugin": {"kombu"},
               "tests.celery": {"celery", "kombu", "pytest"},
               "tests.celery.airflowdag": {"airflow"},
               "tests.cluster.upgrade.celerysteps": {"celery"},
               "tests.cluster.upgrade.rollingshop": {"celery"},
               "tests.cluster.upgrade.storedcelery": {"celery"},
               "tests.conftest": {"pytest"},
               "tests.cluster.silent.celeryapp": {"celery"},
               "tests.cluster.silent.producer": {"uvloop"},
               "tests.environments.hosts.application": _DJANGO | {"celery", "gevent", "shop",
                                                                  "uwsgi"},
               "tests.tasks.djangoshop": _DJANGO, "tests.tasks.combined": _DJANGO,
               "tests.tasks.databasetasks": {"django", "sqlalchemy"},
               "tests.tasks.databasemodels": {"django"},
               "tests.tasks.requestsite": {"django", "asgiref"},
               "tests.tasks.long_callbacks": {"django", "sqlalchemy"},
               "tests.tasks.long_databases": {"psycopg"},
               "tests.tasks.long_requests": {"psycopg"},
               "tests.tasks.long_django_apps": _DJANGO | {"asgiref"},
               "tests.environments.platforms.wagtailsite": {"django", "wagtail"},
               "tests.tasks.long_django": _DJANGO, "tests.tasks.long_pydantic": {"pydantic"},
               "tests.tasks.long_libraries": {"django", "numpy"}}
# Parts that must not know time, chance, threads, sockets or the system.
PURE = {
    "raftnet.raft": {"socket", "select", "selectors", "time", "random", "os", "threading",
                     "asyncio", "logging", "datetime", "secrets", "uuid"},
    "raftnet.machine": {"socket", "select", "selectors", "time", "random", "os", "threading",
                        "asyncio", "logging", "datetime", "secrets", "uuid"},
    "raftnet.wire": {"socket", "select", "selectors", "time", "random", "os", "threading",
                     "asyncio", "logging", "datetime", "secrets", "uuid"},
}
PURE["raftnet.client.calls"] = PURE["raftnet.client.core.liveness"] = PURE["raftnet.wire"]
PURE["raftnet.workers.core"] = PURE["raftnet.workers.attempts"] = PURE["raftnet.wire"]
PURE["raftnet.workers.activity.figures.keys"] = PURE["raftnet.wire"] - {"os"}       # for the pid
PURE["raftnet.workers.activity.figures.poolfigures"] = PURE["raftnet.wire"] - {"time"}
PURE["raftnet.workers.activity"] = PURE["raftnet.wire"]
PURE["raftnet.client.internal.storedreplies"] = PURE["raftnet.wire"]
PURE |= dict.fromkeys(_SHARD_RULES, PURE["raftnet.wire"])
PURE["raftnet.client.core"] = {"socket", "select", "selectors", "threading", "asyncio"}
PURE["raftnet.node.logs.actionlog"] = set()      # writes, in a thread of its own
PURE["raftnet.node.ports"] = PURE["raftnet.wire"] - {"datetime"}    # for the type of a zone
PURE["raftnet.node"] = {"socket", "select", "selectors", "time", "random", "threading", "asyncio",
                        "datetime", "secrets", "uuid"}


def _files() -> list[str]:
    """Every Python file of the project, as a path below the root."""
    return checkout.paths("*.py", "raftnet/**/*.py", "tests/**/*.py", "tools/**/*.py")


def _module(path: str) -> str:
    return path.removesuffix(".py").removesuffix("/__init__").replace(os.sep, ".")


def _part(module: str) -> str:
    """The longest name in FLOORS that this module is or lies in."""
    part = module
    while part not in FLOORS:
        part, _, _ = part.rpartition(".")
        assert part, f"{module} has no place in FLOORS"
    assert part != "raftnet" or module == part, f"{module} has no place in FLOORS"
    return part


def _imports(nodes: Iterable[ast.AST]) -> list[tuple[int, str]]:
    """(line, module) of everything that these nodes import; names of modules resolved."""
    found = []
    for node in nodes:
        if isinstance(node, ast.Import):
            found += [(node.lineno, alias.name) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"line {node.lineno}: imports are absolute"
            for alias in node.names:
                deeper = f"{node.module}.{alias.name}"
                found.append((node.lineno, deeper if _is_module(deeper) else node.module))
    return found


@functools.cache
def _is_module(name: str) -> bool:
    path = os.path.join(ROOT, *name.split("."))
    return os.path.exists(path + ".py") or os.path.isdir(path)


def _nodes(tree: ast.Module, functions: bool = True) -> Iterator[ast.AST]:
    """The tree, and all statements in it; without `functions` those that are executed when the
    module is imported. No expressions: nothing that is looked for is within one."""
    only_types = "TYPE_CHECKING"        # what is below that is executed by nobody
    left_out = ast.expr if functions else (ast.FunctionDef, ast.AsyncFunctionDef, ast.expr)
    waiting: list[ast.AST] = [tree]
    while waiting:
        node = waiting.pop()
        if not functions and isinstance(node, ast.If) and ast.unparse(node.test) == only_types:
            continue
        yield node
        waiting += [each for each in ast.iter_child_nodes(node) if not isinstance(each, left_out)]


def import_faults(module: str, nodes: list[ast.AST]) -> list[str]:
    """What this module, whose nodes these are, imports and may not."""
    faults = []
    part = _part(module)
    for line, name in _imports(nodes):
        top = name.split(".")[0]
        where = f"{module}, line {line}: {name}"
        if top not in ("raftnet", "tools", "tests"):
            if top not in sys.stdlib_module_names and top not in THIRD_PARTY.get(
                    module, THIRD_PARTY.get(module.rpartition(".")[0], ())):
                faults.append(f"{where} is not of the standard library")
            forbidden = next((PURE[p] for p in PURE if module == p or module.startswith(p + ".")),
                             set())
            if top in forbidden:
                faults.append(f"{where}: {part} knows nothing of that")
            continue
        if (module, name) in CLIENT_TO_WORKERS:
            continue
        allowed = FLOORS[part]
        whole = part in ("tests", "tools")      # they may look into everything below
        is_above = part in ABOVE_THEIR_PART and name.startswith(ABOVE_THEIR_PART[part])
        if is_above or not any(
                name == each or (each != "raftnet" or whole) and name.startswith(each + ".")
                for each in allowed):
            faults.append(f"{where}: {part} must not import that")
    return faults


def cycle_in(graph: dict[str, set[str]]) -> list[str]:
    """Return the modules of one import cycle, or [] if there is none."""
    try:
        graphlib.TopologicalSorter(graph).prepare()
    except graphlib.CycleError as error:
        return error.args[1]
    return []


def private_names(tree: ast.Module) -> set[str]:
    """Return the private names that a module defines, and the private attributes that it uses on
    `self`."""
    names = set()
    for node in ast.walk(tree):
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
            names.add(node.name)
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            names.add(node.id)
        elif isinstance(node, ast.Attribute) and getattr(node.value, "id", "") == "self":
            names.add(node.attr)
    return {name for name in names if re.fullmatch(r"_[^_].*", name)}


def private_faults(module: str, tree: ast.Module, private: set[str]) -> list[str]:
    """Return where a module imports one of the `private` names, or uses it on another object."""
    faults = []
    for node in ast.walk(tree):
        used = []
        if isinstance(node, ast.Attribute) and getattr(node.value, "id", "") != "self":
            used = [node.attr]
        elif isinstance(node, ast.ImportFrom) and f"{node.module}.".startswith(CLIENT_AND_POOL):
            used = [alias.name for alias in node.names]
        elif isinstance(node, ast.Call) and getattr(node.func, "id", "") in ("getattr", "setattr"):
            used = [getattr(node.args[1], "value", "")]
        faults += [f"{module}, line {node.lineno}: {name} is private to the client"
                   for name in used if name in private]
    return faults


def text_faults(module: str, text: str) -> list[str]:
    """Long lines, and words that are not left behind."""
    faults = []
    for number, line in enumerate(text.splitlines(), 1):
        if len(line) > COLUMNS_MAX:
            faults.append(f"{module}, line {number}: {len(line)} columns")
        if re.search(r"\b(TO" r"DO|FIX" r"ME|XX" r"X)\b", line):
            faults.append(f"{module}, line {number}: left behind: {line.strip()}")
    return faults


def node_faults(module: str, nodes: list[ast.AST]) -> list[str]:
    """Long functions, exceptions that are swallowed, and parts of a node that are given something
    without a type: a layer above could be reached through it."""
    faults = []
    for node in nodes:
        if (isinstance(node, ast.FunctionDef) and node.name == "__init__"
                and module.startswith(("raftnet.node", "raftnet.server"))):
            faults += [f"{module}, line {node.lineno}: {argument.arg} has no type"
                       for argument in node.args.args[1:] if argument.annotation is None]
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
            length = node.end_lineno - node.lineno + 1
            if length > FUNCTION_LINES_MAX and not module.startswith("tests"):
                faults.append(f"{module}.{node.name}: {length} lines")
        elif isinstance(node, ast.ExceptHandler):
            caught = {n.id for n in ast.walk(node.type) if isinstance(n, ast.Name)} if (
                node.type) else set()
            empty = all(isinstance(each, ast.Pass) for each in node.body)
            if node.type is None or empty and caught & {"Exception", "BaseException"}:
                faults.append(f"{module}, line {node.lineno}: an exception is swallowed")
    if module.startswith("raftnet") and ast.get_docstring(nodes[0]) is None:
        faults.append(f"{module}: opens without its purpose")
    return faults


class TestLayers(unittest.TestCase):
    """Every file of the project."""

    @classmethod
    def setUpClass(cls):
        cls.imported: dict[str, set[str]] = {}      # by each module, when it is imported itself
        cls.ever_imported: dict[str, set[str]] = {}     # also in functions, and for types
        cls.trees: dict[str, ast.Module] = {}       # of the client and its users
        cls.addClassCleanup(cls.trees.clear)        # they would slow down later forks
        cls.greeting: list[str] = []                # the modules that make a client's HELLO
        cls.import_faults, cls.text_faults, cls.node_faults = [], [], []
        gc.disable()        # syntax trees have no cycles, and collections would walk them all
        cls.addClassCleanup(gc.enable)
        for path in _files():
            module = _module(path)
            with open(os.path.join(ROOT, path), encoding="utf-8") as file:
                text = file.read()
            is_handler = module.startswith("raftnet.machine.")
            code = text.replace(EXECUTOR_TYPE, "\n") if is_handler else text
            if module in NAMING_THE_CLIENT:
                code = DEFERRED_CLIENT.sub(r"\1pass", code)
            tree = ast.parse(code, path)
            if f"{module}.".startswith(CLIENT_AND_POOL + CLIENT_USERS):
                cls.trees[module] = tree
            if re.search(r"Hello\([^)]*ROLE_CLIENT", text) and not module.startswith("tests"):
                cls.greeting.append(module)
            nodes = list(_nodes(tree))
            cls.imported[module] = {name for _, name in _imports(_nodes(tree, functions=False))}
            cls.ever_imported[module] = {name for _, name in _imports(nodes)}
            cls.import_faults += import_faults(module, nodes)
            cls.text_faults += text_faults(module, text)
            cls.node_faults += node_faults(module, nodes)

    def assert_none(self, faults: list[str]):
        self.assertEqual(faults, [], "\n" + "\n".join(faults))

    def test_imports_point_down(self):
        self.assertIn("raftnet.raft.core", self.imported)
        self.assert_none(self.import_faults)

    def test_a_pool_and_its_workers_do_not_import_each_others_files(self):
        pool = "raftnet.workers.pool", "raftnet.workers.core"
        worker = "raftnet.workers.worker"
        self.assert_none([f"{module}: {name}" for module, names in self.ever_imported.items()
                          if module.startswith("raftnet.workers.") for name in names
                          if name.startswith(worker if module.startswith(pool) else pool)])

    def test_the_client_imports_nothing_of_workers_at_import(self):
        for module, name in CLIENT_TO_WORKERS:
            self.assertIn(name, self.ever_imported[module] - self.imported[module])

    def test_no_import_goes_round(self):
        self.assertEqual(cycle_in(self.imported), [])

    def test_deferred_and_typing_imports_close_no_cycle_either(self):
        self.assertEqual(cycle_in(self.ever_imported), [])

    def test_the_private_attributes_of_the_client_are_used_nowhere_else(self):
        private = set().union(*(private_names(tree) for module, tree in self.trees.items()
                                if module.startswith(CLIENT_AND_POOL)))
        self.assert_none([fault for module, tree in self.trees.items()
                          if f"{module}.".startswith(CLIENT_USERS)
                          for fault in private_faults(module, tree, private - (     # of TaskGroup
                              {"_tasks"} if module.endswith(".aio.introspection") else set()))])
        for text in ("client._perform(x)", "self._client._nodes.awaited = None", "f(queue._name)",
                     "getattr(client, '_pool')", "from raftnet.client.client import _perform"):
            with self.subTest(text):
                self.assertEqual(len(private_faults("m", ast.parse(text), private)), 1)

    def test_there_is_one_greeting_of_a_client(self):
        self.assertEqual(self.greeting, ["raftnet.wire.greeting"])

    def test_the_command_line_starts_without_asyncio(self):
        # importing it takes as long as all the rest
        found, waiting = set(), ["raftnet.cli.commandline"]
        while waiting:
            module = waiting.pop()
            if module and module not in found:
                found.add(module)
                waiting += [module.rpartition(".")[0], *self.imported.get(module, ())]
        self.assertIn("raftnet.client.blocking.link", found)
        self.assertEqual({name for name in found if "asyncio" in name or ".aio" in name}, set())

    def test_only_django_loads_its_backend(self):
        self.assertEqual([module for module, names in self.ever_imported.items()
                          if module.startswith("raftnet") and "raftnet.tasks.django" in names], [])

    def test_lengths_and_left_overs(self):
        self.assert_none(self.text_faults)

    def test_functions_exceptions_docstrings(self):
        self.assert_none(self.node_faults)

    def test_every_tests_folder_is_found_by_unittest(self):
        for path in checkout.files("tests/**/*.py"):
            self.assertTrue(path.with_name("__init__.py").exists(), path)

    def test_a_file_with_tests_is_named_for_who_runs_it(self):
        scripts = "".join(pathlib.Path(ROOT, ".ci", name).read_text("utf-8")
                          for name in ("run", "measure"))
        for path in _files():
            name, text = os.path.basename(path), pathlib.Path(ROOT, path).read_text("utf-8")
            with self.subTest(path):
                if name.startswith("long_"):
                    self.assertTrue(re.search(rf"{_module(path)}\b", scripts), "CI does not run it")
                elif path.startswith("tests") and path != UNMARKED and not name.startswith("test_"):
                    self.assertIsNone(re.search(r"(?m)^    (async )?def test_", text),
                                      "its name needs the prefix test_ or long_")

    def test_the_rules_find_what_they_are_for(self):
        def faults(module, text):
            nodes = list(_nodes(ast.parse(text)))
            return (import_faults(module, nodes) + node_faults(module, nodes)
                    + text_faults(module, text))
        doc = '"""Purpose."""\n'
        for module, text in (
                ("raftnet.raft.core", "import socket"),
                ("raftnet.raft.core", "from time import monotonic"),
                ("raftnet.raft.core", "from raftnet.wire import frames"),
                ("raftnet.raft.core", "def f():\n    import raftnet.server.network.loop"),
                ("raftnet.machine.machine", "import os"),
                ("raftnet.node.replica", "import threading"),
                ("raftnet.node.replica", "from raftnet.server.server import Server"),
                ("raftnet.node.replica", "from raftnet.server.network import loop"),
                ("raftnet.wire.frames", "from raftnet.raft.entry import Entry"),
                ("raftnet.client.client", "from raftnet.raft.core import Raft"),
                ("raftnet.client.client", "from raftnet.machine import machine"),
                ("raftnet.client.calls.keys", "import asyncio"),
                ("raftnet.client.calls.keys", "from raftnet.client import transactions"),
                ("raftnet.client.core.resume", "from raftnet.client.blocking import connection"),
                ("raftnet.client.core.liveness", "import time"),
                ("raftnet.client.admin.changes", "from raftnet.report import statusview"),
                ("raftnet.client.consumer", "def f():\n    import raftnet.workers.pool"),
                ("raftnet.client.client", "def f():\n    import raftnet.workers.job.control"),
                ("raftnet.client.queue", "import raftnet.client.internal.running"),
                ("raftnet.client.admin.storebackup", "import raftnet.shards.recovery"),
                ("raftnet.shards.moves", "import time"),
                ("raftnet.workers.pool.driver", "import raftnet.tasks.app"),
                ("raftnet.workers.job.control", "import raftnet.workers.channel"),
                ("raftnet.workers.activity.history.search", "import time"),
                ("raftnet.workers.activity.jobdetails", "import raftnet.workers.job.control"),
                ("raftnet.client.calls.jobs", "import raftnet.workers.activity.jobdetails"),
                ("raftnet.celery.consumer", "import raftnet.workers.job.control"),
                ("raftnet.report.why", "import raftnet.workers.attempts"),
                ("raftnet.web.service", "import raftnet.workers.pool"),
                ("raftnet.storage.store", "from raftnet.node.replica import Replica"),
                ("raftnet.storage.store", "from tests.support.replicas import Nodes"),
                ("raftnet.wire.frames", "from raftnet.wire.text import describe"),
                ("raftnet.machine.containers.deadlines", "import raftnet.machine.contents.queue"),
                ("raftnet.machine.contents.queue", "import raftnet.machine.operations.topics"),
                ("raftnet.machine.clients.sessions", "import raftnet.machine.operations.topics"),
                ("raftnet.machine.operations.topics", "import raftnet.machine.executor"),
                ("raftnet.node.logs.raftevents", "import raftnet.node.auth.rights"),
                ("raftnet.node.auth.rights", "import raftnet.node.capacity.memory"),
                ("raftnet.node.capacity.memory", "import raftnet.node.schedules.ticker"),
                ("raftnet.node.schedules.ticker", "import raftnet.node.leadership"),
                ("raftnet.server.system.memory", "import raftnet.server.network.loop"),
                ("raftnet.server.network.peers", "import raftnet.server.auth.securelistener"),
                ("raftnet.server.auth.securelistener", "import raftnet.server.server"),
                ("raftnet.web.api.call", "import raftnet.web.dashboard.stream"),
                ("raftnet.web.auth.callers", "import raftnet.web.sqs.dispatcher"),
                ("raftnet.tasks.serialization.values", "import raftnet.tasks.calls"),
                ("raftnet.tasks.calls", "import raftnet.tasks.workflows.checkpoints"),
                ("raftnet.tasks.workflows.events", "import raftnet.tasks.workflows.aio.loops"),
                ("raftnet.tasks.workflows.aio.loops", "import raftnet.tasks.delivery.unique"),
                ("raftnet.tasks.delivery.unique", "import raftnet.tasks.running.run"),
                ("raftnet.tasks.running.run", "import raftnet.tasks.app"),
                ("raftnet.tasks.integrations.sentry", "import raftnet.tasks.testing"),
                ("raftnet.wire.frames", "import numpy"),
                ("raftnet.tasks.app", "import django"),
                ("tools.bench", "import yaml"),
                ("tests.test_x", "import pytest"),
                ("raftnet.server", "try:\n    pass\nexcept:\n    raise"),
                ("raftnet.server", "try:\n    x = 1\nexcept Exception:\n    pass"),
                ("raftnet.server", "try:\n    x = 1\nexcept (OSError, BaseException):\n    pass"),
                ("raftnet.node.applier",
                 "class A:\n    def __init__(self, replica):\n        pass"),
                ("raftnet.node.applier", "from raftnet.node.replica import Replica"),
                ("raftnet.node.state", "from raftnet.node.applier import Outbox"),
                ("raftnet.server", "# TO" "DO: later"),
                ("raftnet.server", "x = '" + "x" * 100 + "'"),
                ("raftnet.server", "def f():\n" + "    x = 1\n" * 80)):
            with self.subTest(text=text[:60]):
                self.assertEqual(len(faults(module, doc + text)), 1)
        self.assertEqual(faults("raftnet.server",
                                doc + "import socket\nimport raftnet.node.replica"), [])
        self.assertEqual(len(faults("raftnet.server", "x = 1")), 1)


class TestFolder(unittest.TestCase):
    """What git knows; nothing to check where there is no repository (an unpacked archive)."""

    def git(self, *arguments: str) -> str:
        if not os.path.exists(os.path.join(ROOT, ".git")) or shutil.which("git") is None:
            self.skipTest("no repository is here, or no git")
        done = subprocess.run(["git", "-C", ROOT, *arguments], capture_output=True, text=True,
                              check=False)
        return done.stdout

    def test_top_level(self):
        tops = {path.split("/")[0] for path in self.git("ls-files").splitlines()}
        self.assertEqual({top for top in tops if not top.startswith(".")}, TOP_LEVEL)

    def test_data_directories_are_ignored(self):
        for path in ("raftnet-data/", "raftnet-data/127.0.0.1-5001/log", "tests/__pycache__/x.pyc"):
            self.assertEqual(self.git("check-ignore", path).strip(), path)


if __name__ == "__main__":
    unittest.main()
