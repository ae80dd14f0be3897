"""Programs that are written for today's Python get the types that their annotations mean."""

import dataclasses
import datetime
import decimal
import importlib
import logging
import os
import sys
import tempfile
import textwrap
import unittest
import uuid
import zipfile
from decimal import Decimal
from pathlib import Path
from unittest import mock

from tests.tasks.randomprograms import GOODS, Program

HEAD = """
from dataclasses import dataclass, field
from typing import TYPE_CHECKING
from raftnet import App
from raftnet.tasks import receive, sleep, step
app = App("shop")
seen = []
"""
needs_lazy_imports = unittest.skipUnless(sys.version_info >= (3, 15), "no lazy imports")


def exactly(value):
    """Return a form of the value that is equal only if the classes of all its parts are."""
    if dataclasses.is_dataclass(value):
        parts = [exactly(getattr(value, field.name)) for field in dataclasses.fields(value)]
    elif isinstance(value, dict):
        parts = {key: exactly(item) for key, item in value.items()}
    elif isinstance(value, list | tuple):
        parts = [exactly(item) for item in value]
    else:
        parts = value
    return type(value), parts


class ProgramCase(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch.object(sys, "path", [str(self.folder), *sys.path]))
        self.addCleanup(self.unload)
        silence = logging.NullHandler()  # for the warnings about types that cannot be known
        logging.root.addHandler(silence)
        self.addCleanup(logging.root.removeHandler, silence)
        self.write("goods", GOODS)

    def unload(self):
        for name, module in list(sys.modules.items()):
            if str(getattr(module, "__dict__", {}).get("__file__")).startswith(str(self.folder)):
                del sys.modules[name]

    def write(self, name, source):
        path = self.folder / f"{name.replace('.', '/')}.py"
        path.parent.mkdir(exist_ok=True)
        path.write_text(textwrap.dedent(source))
        importlib.invalidate_caches()
        sys.modules.pop(name.removesuffix(".__init__"), None)  # another test may have left one

    def imported(self, source, name="shop"):
        """Return the module of a program, whose source follows HEAD."""
        self.write(name, HEAD + textwrap.dedent(source))
        return importlib.import_module(name)

    def load(self, source, name="shop"):
        """Import a program, and put its app into test mode."""
        self.program = self.imported(source, name)
        self.cluster = self.enterContext(self.program.app.testing())
        return self.program

    def post(self, task, *args, **fields):
        """Call a task as another language does, or as an earlier version of the program has."""
        call = {"task": task, "args": args, **fields}
        job = self.cluster.client.queue("shop").submit(json=call)
        self.cluster.run(raises=False)
        return job

    def assert_seen(self, *values):
        self.cluster.run(raises=False)
        self.assertEqual(exactly(self.program.seen), exactly(list(values)))


class GeneratedPrograms(ProgramCase):
    def test_a_value_arrives_with_its_type_or_is_refused(self):
        first = int(os.environ.get("RAFTNET_TESTS_SEED", "0"))
        count = int(os.environ.get("RAFTNET_TESTS_PROGRAMS", "40"))
        outcomes = set()
        for seed in range(first, first + count):
            generated = Program(seed)
            with self.subTest(seed=seed, source=generated.source):
                self.write(f"shop_{seed}", generated.source)
                self.program = importlib.import_module(f"shop_{seed}")
                with self.program.app.testing() as self.cluster:
                    for name, kind in generated.tasks.items():
                        outcomes.add(kind.is_sendable)
                        self.check_task(name, kind)
        self.assertEqual(outcomes, {True, False})

    def check_task(self, name, kind):
        task = getattr(self.program, name)
        names = {"decimal": decimal, "datetime": datetime, "uuid": uuid, "program": self.program}
        value = eval(kind.example, names | {"goods": importlib.import_module("goods")})
        self.program.seen.clear()
        if not kind.is_sendable:
            self.assertRaisesRegex(
                TypeError, f"^the argument 'value' of {name}", task.enqueue, value
            )
            return

        job = task.enqueue(value)
        self.post(name, kind.json)
        self.assert_seen(value, value)
        self.assertEqual(exactly(job.result(0)), exactly(value))
        if exactly(kind.json) != exactly(value):  # the bare JSON has another type
            try:
                task.enqueue(kind.json)
            except TypeError as error:
                self.assertIn(f"the argument 'value' of {name}", str(error))
            else:
                self.assert_seen(value, value, value)


class NamesUnderTypeChecking(ProgramCase):
    def test_results_steps_and_events_keep_their_types(self):
        program = self.load("""
            if TYPE_CHECKING:
                from decimal import Decimal
                from goods import Money

            type Prices = list[Decimal]

            def look_up(hint: Money | None = None) -> Prices:
                import decimal
                return [decimal.Decimal(1)]

            @app.task
            def order() -> Prices:
                return step("look up", look_up) + receive("more", Prices)
        """)
        job = program.order.enqueue()
        job.send("more", [Decimal(2)])
        self.cluster.run()
        self.assertEqual(exactly(job.result(0)), exactly([Decimal(1), Decimal(2)]))

    def test_a_type_that_cannot_be_imported_takes_plain_json(self):
        source = """
            if TYPE_CHECKING:
                from only_stubs import Cell

            type Row = dict[str, Cell]

            @app.task
            def total(row: Row) -> Row:
                return row
        """
        with self.assertLogs(level="WARNING") as logs:
            program = self.load(source)
        self.assertRegex(logs.output[0], r"total: .*No module named 'only_stubs', in Row")
        job = program.total.enqueue({"sum": 7})
        self.cluster.run()
        self.assertEqual(job.result(0), {"sum": 7})

    def test_on_failure_and_a_class_like_a_model(self):
        program = self.load("""
            if TYPE_CHECKING:
                from only_stubs import Fields, RunningJob

            class Note:
                def model_dump(self) -> Fields:
                    return {}

                @classmethod
                def model_validate(cls, fields: Fields) -> Note:
                    return cls()

            def give_up(job: RunningJob, reason: str) -> None:
                seen.append(job.task)

            @app.task(retries=0, on_failure=give_up)
            def fail(note: Note) -> None:
                raise ValueError
        """)
        program.fail.enqueue(program.Note())
        self.assert_seen("fail")

    def test_every_form_of_import(self):
        self.write("store.__init__", "")
        self.write("store.prices", "from decimal import Decimal as Price")
        self.write("store.more", "from decimal import Decimal as Price")
        self.write("store.most", "from decimal import Decimal as Price")
        source = """
            import store
            if TYPE_CHECKING:
                import store.most
                import decimal as numbers
                from . import more
                from .prices import Price as Cost
                try:
                    from only_stubs import Decimal
                except ImportError:
                    from decimal import Decimal

            @app.task
            def add(a: numbers.Decimal, b: more.Price, c: Cost, d: Decimal, e: store.most.Price):
                seen.extend([a, b, c, d, e])
        """
        self.load(source, name="store.tasks")
        self.post("add", *"12345")
        self.assert_seen(*map(Decimal, "12345"))

    def test_sources_as_people_save_and_ship_them(self):
        source = HEAD + textwrap.dedent("""
            if TYPE_CHECKING:
                from decimal import Decimal  # for the café

            @app.task
            def pay(amount: Decimal): ...
        """)
        files = {
            "with_bom": source.replace("\n", "\r\n").encode("utf-8-sig"),
            "in_latin": f"# coding: latin-1{source}".encode("latin-1"),
        }
        for name, data in files.items():
            (self.folder / f"{name}.py").write_bytes(data)
        with zipfile.ZipFile(self.folder / "shop.pyz", "w") as archive:
            archive.writestr("zipped.py", source)
        sys.path.insert(0, str(self.folder / "shop.pyz"))
        importlib.invalidate_caches()
        for name in (*files, "zipped"):
            self.assertEqual(importlib.import_module(name).pay.bind(Decimal(1)).args, ["1"], name)

    def test_only_the_names_of_converted_values_are_imported(self):
        self.write("heavy", "class Model: ...")
        program = self.imported("""
            from typing import ClassVar, Literal
            if TYPE_CHECKING:
                import heavy

            @dataclass
            class Request:
                text: str
                cache: ClassVar[heavy.Model]

            @app.task
            def predict(request: Request, model: heavy.Model = None) -> heavy.Model: ...

            @app.task
            def choose(engine: Literal["heavy"]): ...
        """)
        program.predict.bind(program.Request("text"))
        program.choose.bind("heavy")
        self.assertNotIn("heavy", sys.modules)

    def test_a_worker_without_the_senders_type_runs_only_plain_json(self):
        source = """
            if TYPE_CHECKING:
                from billing import Amount

            @app.task
            def pay(amount: Amount):
                seen.append(amount)
        """
        self.write("billing", "from decimal import Decimal\ntype Amount = Decimal | int")
        pay = self.imported(source, "sender").pay
        calls = [pay.bind(Decimal(12)), pay.bind(12)]
        del sys.modules["billing"]
        (self.folder / "billing.py").unlink()

        self.load(source)
        typed, plain = (self.post("pay", *call.args, raftnet_notes=call.notes) for call in calls)
        self.assert_seen(12)
        self.assertEqual((typed.state(), plain.state()), ("pending", "done"))
        self.assertRegex(typed.progress().reason, "'amount' of pay: this worker lacks.*'billing'")

    def test_a_worker_finds_a_type_that_a_call_at_import_time_has_missed(self):
        self.write("billing", "from shop import pay\nfrom decimal import Decimal as Amount")
        self.write(
            "shop",
            HEAD
            + textwrap.dedent("""
                if TYPE_CHECKING:
                    from billing import Amount

                @dataclass
                class Bill:
                    amount: Amount

                @app.task
                def pay(bill: Bill):
                    seen.append(bill.amount)

                FIRST_CALL = pay.bind(Bill(0))
            """),
        )
        importlib.import_module("billing")
        self.program = sys.modules["shop"]
        self.program.app._task_set.attach(client=None)  # as a starting worker does
        self.cluster = self.enterContext(self.program.app.testing())
        self.post("pay", {"amount": "12"})
        self.assert_seen(Decimal(12))


class HiddenNames(ProgramCase):
    def test_a_queued_job_computes_with_the_annotated_type(self):
        self.load("""
            from decimal import Decimal

            @dataclass
            class Cart:
                prices: dict[str, Decimal]

                def dict(self): ...

            @app.task
            def double(cart: Cart, more: list[Decimal]):
                seen.extend([cart.prices["tea"] * 2, more[0] * 2])

            @app.task
            def list(): ...
        """)
        self.post("double", {"prices": {"tea": "12"}}, ["12"])
        self.assert_seen(Decimal(24), Decimal(24))

    def test_tasks_that_a_loop_defines(self):
        self.load("""
            from decimal import Decimal

            for kind in (Decimal, str):
                @app.task(name=kind.__name__)
                def take(value: kind):
                    seen.append(value)
        """)
        self.post("Decimal", "12")
        self.post("str", "12")
        self.assert_seen(Decimal(12), "12")

    def test_local_and_nested_classes_beside_a_hidden_name(self):
        program = self.load("""
            import enum, typing

            def define():
                from decimal import Decimal

                class Line(typing.NamedTuple):
                    prices: dict[str, Decimal]

                    def dict(self): ...

                @dataclass
                class Order:
                    class State(enum.Enum):
                        OPEN = "open"

                    states: list[State]
                    line: Line

                    def list(self): ...

                @app.task(name="take")
                def take(order: Order):
                    seen.append(order)

                return Order([Order.State.OPEN], Line({"tea": Decimal(12)}))

            ORDER = define()
        """)
        self.post("take", {"states": ["open"], "line": {"prices": {"tea": "12"}}})
        self.assert_seen(program.ORDER)

    def test_a_typed_dict_inherits_the_names_of_another_module(self):
        self.write(
            "base",
            """
            from typing import TYPE_CHECKING, TypedDict
            if TYPE_CHECKING:
                from decimal import Decimal

            class Priced(TypedDict):
                prices: list[Decimal]

            def list(): ...
            """,
        )
        self.load("""
            from base import Priced

            class Order(Priced):
                name: str

            @app.task
            def take(order: Order):
                seen.append(order)
        """)
        self.post("take", {"prices": ["12"], "name": "12"})
        self.assert_seen({"prices": [Decimal(12)], "name": "12"})


class OtherAnnotations(ProgramCase):
    def test_the_constraints_of_a_type_variable(self):
        program = self.load("""
            from decimal import Decimal

            @app.task
            def take[Number: (Decimal, int), Text: (bytes, str)](number: Number, text: Text):
                seen.extend([number, text])
        """)
        program.take.enqueue(Decimal(1), "abcd")
        program.take.enqueue(1, "")
        self.assert_seen(Decimal(1), "abcd", 1, "")
        self.assertRaisesRegex(TypeError, "'number'", program.take.enqueue, "one", "")

    def test_no_job_runs_with_an_argument_whose_annotation_is_invalid(self):
        program = self.load("""
            from decimal import Decimal

            @dataclass
            class Bill:
                amount: Decimal[2]

            @app.task
            def pay(bill: Bill):
                seen.append(bill)

            @app.task
            def count() -> Decimal[2]:
                return step("one", one)

            def one() -> "Decimal" | None:
                return 1
        """)
        problem = "argument 'bill' of pay: .* cannot be evaluated .*subscriptable, in Bill"
        self.assertRaisesRegex(TypeError, problem, program.pay.enqueue, program.Bill("12"))
        self.assertRegex(self.post("pay", {"amount": "12"}).progress().reason, problem)
        self.assert_seen()
        self.assertEqual(self.post("count").result(0), 1)  # a finished job stays finished
        one = program.app.task(program.one)
        self.assertRaisesRegex(TypeError, "annotations of one cannot be evaluated", one.enqueue)

    @needs_lazy_imports
    def test_a_job_waits_until_its_lazy_import_succeeds(self):
        self.load("""
            lazy from billing import Amount

            @app.task
            def pay(amount: Amount, count: int = 2):
                seen.append(amount * count)
        """)
        job = self.post("pay", "12")
        self.assert_seen()
        self.assertRegex(job.progress().reason, "'amount' of pay: .*No module named 'billing'")
        self.write("billing", "from decimal import Decimal as Amount")
        self.cluster.run("1h", raises=False)
        self.assert_seen(Decimal(24))

    @needs_lazy_imports
    def test_a_stored_step_is_not_read_without_its_lazy_import(self):
        self.write("billing", "from decimal import Decimal as Amount")
        source = """
            lazy from billing import Amount

            def charge() -> Amount:
                return Amount(12)

            @app.task
            def order():
                amount = step("charge", charge)
                sleep("pause", 60)
                seen.append(amount * 2)
        """
        self.load(source).order.enqueue()
        self.cluster.run()
        del sys.modules["billing"]
        (self.folder / "billing.py").unlink()
        self.program.charge = self.imported(source, "other_worker").charge
        self.assertRaisesRegex(ImportError, "billing", self.cluster.run, 61)
        self.assert_seen()
