"""Every table keyed by operation names every operation, and raftnet/ has no other such table."""

import ast
import unittest
from contextlib import suppress

from raftnet.client import Queue
from raftnet.client.aio.queue import AsyncQueue
from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import MalformedError
from raftnet.machine.machine import Machine
from raftnet.wire.commands import Status
from raftnet.wire.operations import (
    LISTS,
    ROWS,
    STATE_VERSION,
    Operation,
    Per,
    ServedBy,
    select,
)
from raftnet.wire.text import describe
from tests.support import checkout
from tools.processes import ROOT
from tools.simulation.reference import Reference

# Beside the rows of wire/operations.py and the `@handles` marks in machine/.
TABLES = [("raftnet/wire/text/describe.py", "_TEXTS")]
SHARDING = {
    *range(Operation.SHARDS, Operation.TOKEN_COPY + 1),
    Operation.SIZES,
    Operation.TAKE_OVER,
}
SPECIAL_CASES_MAX = 3  # operations that one function may name before it counts as a table


def omitted(table) -> list[str]:
    return [operation.name for operation in Operation if operation not in table]


def aliases_in(tree: ast.Module) -> dict[str, str]:
    """Return the operation behind each constant such as `_ACK = int(Operation.ACK)`."""
    aliases = {}
    for statement in tree.body:
        if isinstance(statement, ast.Assign):
            targets = [
                node.id for node in ast.walk(statement.targets[0]) if isinstance(node, ast.Name)
            ]
            values = named(statement.value, {})
            if len(targets) == len(values):
                aliases.update(zip(targets, values, strict=True))
    return aliases


def named(node: ast.AST, aliases: dict[str, str]) -> list[str]:
    """Return the operations that the code names, in order."""
    match node:
        case ast.Attribute(value, name) if name in Operation.__members__ and ast.unparse(
            value
        ).endswith(("Operation", "Code")):
            return [name]
        case ast.Name(name) if name in aliases:
            return [aliases[name]]
        case ast.Constant(str(text)) if (
            text.upper() in Operation.__members__ and text.upper().endswith("_WITH")
        ):
            return [text.upper()]  # the other names are also commands, routes and methods
    return [name for child in ast.iter_child_nodes(node) for name in named(child, aliases)]


def is_table(node: ast.AST, aliases: dict[str, str]) -> bool:
    """Tell whether the code has a collection of operations, or a chain of cases."""
    match node:
        case ast.Assign([ast.Tuple()]):
            return False  # defines several constants
        case ast.Call(ast.Name("handles")):
            return False
        case ast.Dict() | ast.Set() | ast.Tuple() | ast.List() | ast.Call():
            return len(set(named(node, aliases))) > 1
        case ast.FunctionDef() | ast.AsyncFunctionDef():
            cases = {name for statement in node.body for name in named(statement, aliases)}
            if len(cases) > SPECIAL_CASES_MAX:
                return True
    return any(is_table(child, aliases) for child in ast.iter_child_nodes(node))


def tables_in(source: str) -> list[str]:
    """Return the names of the constants, functions and methods that are or contain a table."""
    tree = ast.parse(source)
    aliases = aliases_in(tree)
    statements = [
        statement
        for top in tree.body
        for statement in (top.body if isinstance(top, ast.ClassDef) else [top])
    ]
    return [
        getattr(statement, "name", None) or ast.unparse(statement).split()[0]
        for statement in statements
        if is_table(statement, aliases)
    ]


class CompletenessTest(unittest.TestCase):
    def test_each_operation_has_a_handler(self):
        machine = Machine(MachineConfig(), WireConfig())
        handlers = machine.executor._handlers | machine._internal_handlers
        self.assertEqual(omitted(handlers), [], "mark a method in raftnet/machine with @handles")

    def test_no_operation_has_two_handlers(self):
        marked = [
            name
            for path in checkout.files("raftnet/machine/**/*.py")
            for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
            for decorator in getattr(node, "decorator_list", ())
            for name in named(decorator, {})
        ]
        self.assertIn("ENQUEUE", marked)
        self.assertEqual({name for name in marked if marked.count(name) > 1}, set())

    def test_each_operation_says_which_shard_serves_it(self):
        known = select(
            lambda row: (
                row.is_list or bool(row.rule.fields) != (row.served_by is not ServedBy.OWNER)
            )
        )
        self.assertEqual(omitted(known), [], "give its row `served_by`, or the fields of its names")

    def test_each_operation_has_a_text(self):
        self.assertEqual(omitted(describe._TEXTS), [], "add it to _TEXTS in wire/text/describe.py")

    def test_the_reference_machine_knows_each_operation(self):
        state = Reference(MachineConfig()).state
        known = set(Operation)
        for operation in Operation:
            with suppress(MalformedError):
                if state.prepare(operation, bytes((operation,)))[0] == Status.UNKNOWN:
                    known.remove(operation)
        # These are in reference.py.
        known |= LISTS | {
            Operation.CLOSE,
            Operation.CANCEL,
            Operation.TIME,
            Operation.TICK,
            Operation.THROTTLE,
        }
        known |= SHARDING  # the reference is one store, which knows no shards
        self.assertEqual(omitted(known), [], "add it to tools/simulation/referencestate.py")

    def test_the_asyncio_queue_has_each_method_of_the_blocking_one(self):
        public = {name for name in dir(Queue) if not name.startswith("_")}
        self.assertEqual(public - set(dir(AsyncQueue)), set(), "add it to client/aio/queue.py")

    def test_each_row_is_consistent(self):
        for row in ROWS:
            with self.subTest(Operation(row.number).name):
                self.assertLessEqual(row.since, STATE_VERSION)
                by_count = row.cost.per in (Per.READY, Per.RECEIVED, Per.HELD)
                self.assertEqual(row.cost.weight > 0, by_count or row.cost.per is Per.RECEIPT)
                self.assertEqual(row.cost.special_weight > 0, by_count)
                self.assertLessEqual(row.leases, row.takes)
                if row.newer_form:
                    self.assertGreater(Operation(row.newer_form).row.since, row.since)


class NoOtherTableTest(unittest.TestCase):
    def test_the_product_has_no_other_table(self):
        found = [
            (path.relative_to(ROOT).as_posix(), name)
            for path in checkout.files("raftnet/**/*.py")
            for name in tables_in(path.read_text(encoding="utf-8"))
        ]
        self.assertEqual(found, TABLES, "add a column to wire/operations.py and derive from that")

    def test_the_search_finds_each_form_of_table(self):
        constants = "_A, _B = map(int, (Operation.ACK, Operation.NACK))\n"
        chain = "".join(
            f"    if x == Operation.{name}: return\n" for name in ("ACK", "NACK", "PEEK", "SIZE")
        )
        self.assertEqual(tables_in(constants), [])
        for source in (
            "T = {int(Operation.ACK): 1, int(Operation.NACK): 2}",
            "T = frozenset(map(int, (Operation.ACK, Operation.NACK)))",
            "T = range(Operation.ACK, Operation.EXTEND + 1)",
            "T = {'lease_with': 1, 'purge_with': 2}",
            constants + "T = [_A, _B]",
            constants + "class C:\n    def T(self, x): return x in (_A, _B)",
            "def T(x):\n" + chain,
        ):
            with self.subTest(source):
                self.assertEqual(tables_in(source), ["T"])
