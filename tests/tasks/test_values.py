"""Values travel as plain JSON, and their annotations restore them; others are refused."""

import collections
import dataclasses
import enum
import http
import ipaddress
import os
import random
import types
import typing
import unittest
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path, PureWindowsPath
from typing import Any, Literal, TypedDict
from uuid import UUID, uuid4

from raftnet.tasks import App, step
from raftnet.tasks.serialization.conversion import DEPTH_MAX
from raftnet.tasks.serialization.values import SCALARS, decode, encode
from tests.tasks.randomvalues import (
    BERLIN,
    ID,
    WHAT,
    Access,
    Color,
    Counted,
    Doubling,
    Left,
    Level,
    Line,
    Lines,
    Model,
    Options,
    Order,
    Point,
    Rate,
    Right,
    T,
    Text,
    described,
    disguised,
    journey,
    nested,
    random_type,
    travelled,
)


class RoundTripTest(unittest.TestCase):
    def assert_travels(self, value, annotation):
        self.assertEqual(described(travelled(value, annotation)), described(value), annotation)

    def test_random_values_of_every_type(self):
        rng = random.Random(1)
        for _ in range(600):
            annotation, make = random_type(rng)
            self.assert_travels(make(), annotation)

    def test_random_subclasses_through_wrapped_workflows(self):
        rng = random.Random(4)
        for _ in range(200):
            annotation, make = random_type(rng)
            value = make()
            self.assertEqual(
                described(journey(disguised(value, rng), annotation, rng)),
                described([value] * 4),
                annotation,
            )

    def test_a_subclass_arrives_as_the_annotated_class(self):
        for annotation, value, expected in (
            (dict[str, int], collections.Counter("aab"), {"a": 2, "b": 1}),
            (dict, collections.defaultdict(list, a=[Color.RED]), {"a": ["red"]}),
            (Mapping[int, int], types.MappingProxyType({1: 2}), {1: 2}),
            (Sequence[int], (1, 2), [1, 2]),
            (Sequence[int] | int, range(2), [0, 1]),
            (typing.Iterable[int], {9, 10}, [10, 9]),
            (typing.AbstractSet, {1: 2}.keys(), {1}),
            (str, Color.RED, "red"),
            (str | None, enum.Enum("E", {"A": "a"}, type=str).A, "a"),
            (int, http.HTTPStatus.OK, 200),
            (float, Level.LOW, 1),
            (bytes, bytearray(b"a"), b"a"),
            (set[str | Color], {Color.RED}, {"red"}),
            (Any, collections.OrderedDict({Color.RED: Level.LOW}), {"red": 1}),
        ):
            self.assertEqual(
                described(journey(value, annotation, random.Random(2))[::3]),
                described([expected] * 2),
            )
        self.assertEqual(repr(travelled(True, int)), "1")
        self.assertIs(type(travelled(Point(date.min), tuple[date, float])), tuple)

    def test_further_annotations(self):
        @dataclasses.dataclass
        class Tree:
            name: str = None
            rate: Rate = None
            next: typing.Self | None = None

        class Box(TypedDict, typing.Generic[T]):
            item: T

        class Boxes(Box[list[T]]):
            pass

        class Ids(Boxes[UUID]):
            pass

        more = dataclasses.make_dataclass(
            "More", [("id", time)], bases=(Line,), frozen=True, kw_only=True
        )
        for value, annotation in (
            (Tree("a", Rate.PAIR, Tree(rate=Rate.NONE)), Tree),
            ({"item": [ID]}, Ids),
            (Lines(Line(Decimal(1)), []), Lines | int),
            (Text("a"), Text),
            (collections.defaultdict(list, a=[ID]), collections.defaultdict[str, list[UUID]]),
            (collections.OrderedDict(b=ID, a=ID), collections.OrderedDict[str, UUID]),
            (collections.deque([ID]), collections.deque[UUID]),
            (bytearray(b"a"), bytearray),
            (ipaddress.ip_address("::1"), ipaddress.IPv4Address | ipaddress.IPv6Address),
            (Path("a"), os.PathLike[str]),
            (1.5, typing.SupportsFloat),
            ("a", typing.Hashable),
            (time(0, 1, 30), timedelta | time),
            (more(Decimal(1), id=time()), Line | more),
            ([True], list[int] | list[bool]),
            (datetime.min.replace(tzinfo=UTC), date | datetime),
            (Color.RED, Literal["a", Color.RED]),
            ({"item": "unchecked"}, Ids),
        ):
            self.assert_travels(value, annotation)

    def test_a_windows_path_has_forward_slashes(self):
        for text in ("photos/cat.png", "C:/a", "//host/share/a"):
            self.assertEqual(encode(PureWindowsPath(text), PureWindowsPath, WHAT), text)
        self.assert_travels(Path("a\\b"), Path)

    def test_the_deepest_value_fits_into_the_stack(self):
        value = None
        for _ in range(DEPTH_MAX):
            value = Right(value, True)
        self.assertEqual(travelled(value, Left | Right), value)

    def test_the_json_forms(self):
        for value, data in (
            (ID, str(ID)),
            (Decimal("1.10"), "1.10"),
            (date(2030, 1, 31), "2030-01-31"),
            (datetime(2030, 1, 31, 7, 30, tzinfo=UTC), "2030-01-31T07:30:00+00:00"),
            (timedelta(minutes=1, seconds=30), "PT90S"),
            (timedelta(seconds=-0.5), "-PT0.5S"),
            (Path("cat.png"), "cat.png"),
            (b"\xff\0", "/wA="),
            (Color.RED, "red"),
            (Access(3), 3),
            (Line(Decimal(2)), {"price": "2", "count": 1}),
            (Point(date(2030, 1, 31)), {"day": "2030-01-31", "height": 0.0}),
            (Model("a"), {"name": "a"}),
            (set("dcbae"), list("abcde")),
        ):
            annotation = Path if isinstance(value, Path) else type(value)
            self.assertEqual(repr(encode(value, annotation, WHAT)), repr(data))
        self.assertEqual(encode({1: 2}, dict[int, int], WHAT), {"1": 2})
        self.assertEqual(
            set(SCALARS),
            {"UUID", "Decimal", "datetime", "date", "timedelta", "Path", "bytes", "time"},
        )

    def test_other_forms_that_a_client_may_send(self):
        for data, value in (
            (9.99, Decimal("9.99")),
            (90, timedelta(seconds=90)),
            ("P1DT2H3M4.5S", timedelta(days=1, hours=2, minutes=3, seconds=4.5)),
            ("2030-01-31T07:30Z", datetime(2030, 1, 31, 7, 30, tzinfo=UTC)),
            ({"price": 2}, Line(Decimal(2))),
        ):
            self.assertEqual(decode(data, type(value), WHAT), value)

    def test_edge_cases(self):
        counted = Counted("a")
        counted.count = 5
        for value, annotation in (
            (1, float),
            (-0.0, float),
            (10**4299, int),
            (Decimal("-Infinity"), Decimal),
            (timedelta.max, timedelta),
            (timedelta.min, timedelta),
            (timedelta(), timedelta),
            (datetime.max.replace(tzinfo=UTC), datetime),
            (counted, Counted),
            ((), tuple[()]),
            ([1, "a"], list),
            ((1, "a"), tuple),
            ({"a": 1}, dict),
            ({"id": ID}, Options),
            ({(1, ID): 2}, dict[tuple[int, UUID], int]),
            (Color.RED, Literal[Color.RED]),
            (nested(DEPTH_MAX), Any),
            ("a", typing.LiteralString),
            (1, object),
            (1, T),
            (ID, typing.TypeVar("T", bound=UUID)),
            (None, None),
        ):
            self.assert_travels(value, annotation)

    def test_unions(self):
        for annotation, values in (
            (UUID | str, [ID, "a"]),
            (str | UUID, [str(ID)]),
            (float | int | bool, [1, True]),
            (Decimal | int, [Decimal(1), 1]),
            (timedelta | float, [timedelta(1), 1.5]),
            (datetime | date, [date.min, datetime.min.replace(tzinfo=UTC)]),
            (list[int] | list[UUID], [[1], [ID]]),
            (Line | Point, [Point(date.min)]),
            (Path | Callable | None, [Path("a"), None]),
        ):
            for value in values:
                self.assert_travels(value, annotation)

    @unittest.skipUnless(BERLIN, "needs time zone data")
    def test_a_datetime_keeps_its_zone_when_the_clocks_change(self):
        for month, day, fold in ((10, 27, 0), (10, 27, 1), (3, 31, 0)):
            self.assert_travels(
                datetime(2030, month, day, 2, 30, fold=fold, tzinfo=BERLIN), datetime
            )
        self.assertEqual(
            encode(datetime(2030, 1, 1, tzinfo=BERLIN), datetime, WHAT),
            "2030-01-01T00:00:00+01:00[Europe/Berlin]",
        )

    def test_a_tuple_without_an_annotation_arrives_as_a_list(self):
        self.assertEqual(travelled((1, (2,)), Any), [1, [2]])
        self.assertEqual(travelled(Order(ID, [], notes=(1,)), Order).notes, [1])

    def test_nothing_mutable_is_shared(self):
        for annotation in (Any, dict, dict[str, list[list]]):
            for convert in (encode, decode):
                value = {"a": [[1]]}
                convert(value, annotation, WHAT)["a"][0].append(2)
                self.assertEqual(value, {"a": [[1]]})

    def test_nested_unions_take_linear_time(self):
        data = None
        for _ in range(16):
            data = {"next": data, "right": 1}
        before = Right.created
        decode(data, Left | Right, WHAT)
        self.assertEqual(Right.created - before, 16)
        # Here, a member fails only after it has converted all that is inside.
        annotation, data = Right, {"next": None, "right": 1}
        for _ in range(10):
            annotation, data = tuple[annotation, int] | tuple[annotation, str], [data, "a"]
        before = Right.created
        value = decode(data, annotation, WHAT)
        encode(value, annotation, WHAT)
        self.assertEqual(Right.created - before, 4)

    def test_type_statements(self):
        names = {"UUID": UUID}
        exec("type Tree[T] = T | list[Tree[T]]\ntype Ids = Tree[UUID]", names)  # noqa: S102
        self.assert_travels([ID, [[ID]]], names["Ids"])


class RefusalTest(unittest.TestCase):
    def refusal(self, convert, value, annotation):
        with self.assertRaises(TypeError, msg=annotation) as caught:
            convert(value, annotation, WHAT)
        text = str(caught.exception)
        self.assertRegex(text.encode().decode(), rf"\A{WHAT}: .{{1,700}}; .+\Z")
        return text.removeprefix(f"{WHAT}: ")

    def test_values_that_would_change(self):
        cycle = []
        cycle += [cycle, cycle]
        order = Order(ID, [])
        order.earlier = order
        special = dataclasses.make_dataclass("Special", [], bases=(Line,), frozen=True)
        for annotation, values in (
            (
                Any,
                [
                    ID,
                    {1: 2},
                    {1},
                    b"",
                    Access.READ,
                    Point(date.min),
                    cycle,
                    "\ud800",
                    {"\udc00": 1},
                    float("nan"),
                    [float("inf")],
                    10**4300,
                    nested(DEPTH_MAX + 1),
                    nested(5000),
                    collections.Counter([1]),
                ],
            ),
            (int, [1.0, "1", None, Access.READ, -(10**5000)]),
            (bool, [1]),
            (float, [float("nan"), Decimal(1)]),
            (str, [Level.LOW, "\ud83d\ude00", b""]),
            (Color, ["red"]),
            (UUID, [str(ID)]),
            (Path, ["a", Path("\udcff")]),
            (date, [datetime.min.replace(tzinfo=UTC)]),
            (datetime, [date.min]),
            (Decimal, [1.5, Decimal("NaN"), Decimal("sNaN")]),
            (bytes, ["a"]),
            (list[int], [(1,), ["a"]]),
            (Sequence[str], [{"a"}, "a"]),
            (set, [{(1,)}]),
            (tuple[int, int], [(1,), (1, 2, 3), [1, 2]]),
            (tuple, [Point(date.min)]),
            (typing.Iterable[str], [iter("a"), {"a": 1}]),
            (typing.Collection[int], [b"a"]),
            (collections.deque[int], [collections.deque([1], 5)]),
            (Sequence[int], [range(10**12)]),
            (collections.defaultdict[str, int], [collections.defaultdict(lambda: 1)]),
            (dict, [{1: 2}]),
            (dict[int | str, int], [{1: 2}]),
            (dict[int | str, str], [{"1": "a", 1: "a"}]),
            (set[str | UUID], [{ID}]),
            (str | UUID, [ID]),
            (UUID | str, [str(ID)]),
            (list[int] | tuple[int], [(1,)]),
            (Literal[1, False], [True, 0, 2]),
            (Order, [order, Line(Decimal(1))]),
            (Line, [special(Decimal(1))]),
            (Doubling, [Doubling(1)]),
            (Model, [Model(ID)]),
            (Options, [{}, {"id": ID, "more": 1}]),
            (complex, [1j]),
            (Callable, [len]),
        ):
            for value in values:
                self.refusal(encode, value, annotation)

    def test_the_error_names_the_value_and_its_place(self):
        advice = "; convert it, or change the annotation"
        self.assertEqual(
            self.refusal(encode, Order(ID, [Line(1.5)]), Order | None),
            "1.5 at ['lines'][0]['price'] is not of type Decimal" + advice,
        )
        self.assertEqual(
            self.refusal(encode, {"a": Path("b")}, dict[str, str | Path]),
            f"{Path('b')!r} at ['a'] would arrive as the str 'b'" + advice,
        )
        self.assertIn("has no annotation", self.refusal(encode, [ID], Any))
        self.assertIn("LookupError: no label", self.refusal(decode, {"label": ""}, Counted))

    def test_data_that_does_not_fit(self):
        for annotation, items in (
            (int, [True, 1.5, "1"]),
            (UUID, [1, "a"]),
            (bytes, ["a", "é", "YQ==!"]),
            (Decimal, [True, "a", [0, [1], 0]]),
            (timedelta, [1e300, "P", "PT", "P1Y", True]),
            (datetime, ["2030-01-31", "2030-01-31T00:00[No/Where]"]),
            (Level, [True, 3]),
            (Line, [{}, {"price": 1, "more": 1}, [1]]),
            (Model, [{}, 1]),
            (set, [[[]]]),
            (dict[int, int], [{"a": 1}, {"[" * 5000: 1}]),
            (list[str], ["ab", {"a": 1}]),
            (Lines, [{"first": {"price": 1, "more": 1}, "rest": []}]),
            (Any, [nested(5000), float("inf")]),
        ):
            for data in items:
                self.refusal(decode, data, annotation)

    def test_any_json_is_decoded_or_refused(self):
        rng, refused = random.Random(2), 0
        for _ in range(600):
            (annotation, _), (other, make) = random_type(rng, 1), random_type(rng, 1)
            data = encode(make(), other, WHAT)
            try:
                decode(data, annotation, WHAT)
            except TypeError as error:
                refused += 1
                self.assertRegex(str(error), rf"\A{WHAT}: .*\Z")
        self.assertGreater(refused, 300)


class ThroughTasksTest(unittest.TestCase):
    def setUp(self):
        self.app = App("shop")
        self.cluster = self.enterContext(self.app.testing())
        self.seen = []

    def echo(self, annotation, name="echo"):
        """Return a task that passes its argument through a step."""

        def same(value: annotation) -> annotation:
            self.seen.append(value)
            return value

        @self.app.task(name=name)
        def echo(value: annotation) -> annotation:
            return step("same", same, value)

        return echo

    def test_random_values_go_through_a_task_and_back(self):
        rng = random.Random(3)
        for number in range(300):
            annotation, make = random_type(rng)
            value = make()
            job = self.echo(annotation, str(number)).enqueue(value)
            self.cluster.run()
            self.assertEqual(described([self.seen.pop(), job.result()]), described([value] * 2))

    def test_a_value_that_would_change_is_refused_at_enqueue(self):
        for number, annotation in enumerate((Any, str, str | UUID)):
            with self.assertRaisesRegex(TypeError, f"^the argument 'value' of {number}: UUID"):
                self.echo(annotation, str(number)).enqueue(uuid4())
        self.assertEqual(self.cluster.queued(), [])

    def test_a_message_that_does_not_fit_is_retried_with_the_reason(self):
        self.echo(Counted)
        queue = self.app.client.queue("shop")
        for args, reason in (
            ([], "missing a required argument"),
            ([1], "1 is not the JSON form"),
            ([{"label": ""}], "LookupError: no label"),
        ):
            job = queue.submit(json={"task": "echo", "args": args})
            self.cluster.run(raises=False)
            self.assertEqual(job.state(), "pending")
            self.assertIn(reason, str(job.progress()))
        self.cluster.run("1d", raises=False)
        self.assertEqual((len(self.cluster.dead()), self.seen), (3, []))
