"""Values travel as plain JSON, and their annotations restore them; others are refused."""

import collections
import dataclasses
import enum
import json
import random
import sys
import typing
import unittest
import zoneinfo
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, NewType, NotRequired, TypedDict
from uuid import UUID, uuid4

from raftnet.tasks import App, step
from raftnet.tasks.values import DEPTH_MAX, SCALARS, decode, encode

WHAT = "the argument 'x' of f"
ID = UUID("12345678-1234-5678-1234-567812345678")
T = typing.TypeVar("T")
UserId = NewType("UserId", UUID)


class Color(enum.StrEnum):
    RED = "red"
    BLUE = "blue"


class Level(enum.IntEnum):
    LOW = 1
    HIGH = 2


class Access(enum.Flag):
    READ = 1
    WRITE = 2


class Rate(enum.Enum):
    REDUCED = Decimal("0.07")
    PAIR = (1, 2)
    NONE = None


@dataclasses.dataclass(frozen=True, slots=True)
class Line:
    price: Decimal
    count: int = 1


@dataclasses.dataclass
class Order:
    id: UUID
    lines: list[Line]
    earlier: "Order | None" = None
    notes: Any = None


@dataclasses.dataclass
class Page(typing.Generic[T]):
    first: T
    rest: list[T]


@dataclasses.dataclass
class Counted:
    label: str
    count: int = dataclasses.field(init=False, default=0)
    LIMIT: typing.ClassVar[int] = 3

    def __post_init__(self):
        if not self.label:
            raise LookupError("no\nlabel")


@dataclasses.dataclass
class Doubling:
    number: int

    def __post_init__(self):
        self.number *= 2


class Point(NamedTuple):
    day: date
    height: float = 0.0


class Options(TypedDict):
    id: UUID
    wait: "NotRequired[timedelta]"


class Model:
    """Has pydantic's two methods, and no __eq__."""

    def __init__(self, name):
        self.name = name

    def __repr__(self):
        return f"Model({self.name!r})"

    def model_dump(self):
        return {"name": self.name}

    @classmethod
    def model_validate(cls, data):
        return cls(data["name"])


@dataclasses.dataclass
class Left:
    next: "Left | Right | None"
    left: int


@dataclasses.dataclass
class Right:
    next: "Left | Right | None"
    right: int
    created = 0

    def __post_init__(self):
        Right.created += 1


ZONES = [None, UTC, timezone(timedelta(hours=-9, minutes=-30))]
try:
    BERLIN = zoneinfo.ZoneInfo("Europe/Berlin")
    ZONES.append(BERLIN)
except zoneinfo.ZoneInfoNotFoundError:
    BERLIN = None


def _text(rng):
    return "".join(rng.choices("a1 \"\\\n\0é€😀", k=rng.randrange(6)))


def _decimal(rng):
    return Decimal(f"{rng.randint(-10 ** 40, 10 ** 40)}E{rng.randint(-50, 5)}")


def _date(rng):
    return date.fromordinal(rng.randint(700_000, 800_000))


def _timedelta(rng):
    return timedelta(microseconds=rng.randint(-10 ** 19, 10 ** 19) // 10 ** rng.randrange(20))


def _uuid(rng):
    return UUID(int=rng.getrandbits(128))


def _order(rng):
    return Order(_uuid(rng), [Line(_decimal(rng), 2)] * rng.randrange(3),
                 _order(rng) if rng.random() < 0.4 else None, {_text(rng): [1, None]})


HASHABLE = {
    type(None): lambda rng: None, bool: lambda rng: rng.random() < 0.5, str: _text,
    int: lambda rng: rng.randint(-2 ** 70, 2 ** 70) >> rng.randrange(71),
    float: lambda rng: rng.uniform(-1, 1) * 10.0 ** rng.randint(-300, 300),
    UUID: _uuid, UserId: _uuid, Decimal: _decimal, date: _date, timedelta: _timedelta,
    datetime: lambda rng: (datetime(2030, 1, 1, tzinfo=rng.choice(ZONES))
                           + timedelta(seconds=rng.uniform(0, 1e8))),
    Path: lambda rng: Path("/srv", _text(rng)), bytes: lambda rng: rng.randbytes(rng.randrange(9)),
    Color: lambda rng: rng.choice(list(Color)), Level: lambda rng: rng.choice(list(Level)),
    Access: lambda rng: Access(rng.randrange(4)),
    Literal["a", 7, Color.RED]: lambda rng: rng.choice(["a", 7]),
    Line: lambda rng: Line(_decimal(rng)), Point: lambda rng: Point(_date(rng), rng.random())}
LEAVES = HASHABLE | {
    Order: _order, Rate: lambda rng: rng.choice(list(Rate)), Model: lambda rng: Model(_text(rng)),
    Options: lambda rng: {"id": _uuid(rng), "wait": _timedelta(rng)},
    Any: lambda rng: {_text(rng): [rng.random(), True, None, _text(rng)]}}


def random_type(rng: random.Random, depth: int = 3) -> tuple[Any, Callable[[], Any]]:
    """Return a supported annotation, and a function that makes random values of it."""
    if depth == 0 or rng.random() < 0.2:
        leaf = rng.choice(list(LEAVES))
        return leaf, lambda: LEAVES[leaf](rng)
    (item, make), (other, make_other) = random_type(rng, depth - 1), random_type(rng, depth - 1)
    key = rng.choice(list(HASHABLE))

    def some(function):
        return [function() for _ in range(rng.randrange(4))]

    def keys():
        return some(lambda: HASHABLE[key](rng))

    return rng.choice([
        (list[item], lambda: some(make)), (Sequence[item], lambda: some(make)),
        (tuple[item, ...], lambda: tuple(some(make))),
        (tuple[item, other], lambda: (make(), make_other())),
        (set[key], lambda: set(keys())), (frozenset[key], lambda: frozenset(keys())),
        (dict[key, item], lambda: {each: make() for each in keys()}),
        (Mapping[key, item], lambda: {each: make() for each in keys()}),
        (list[item] | None, lambda: rng.choice([None, some(make)])),
        (Annotated[item, []], make), (Page[item], lambda: Page(make(), some(make)))])


def described(value: Any) -> Any:
    """Return something that is equal only for values with the same contents and types."""
    if isinstance(value, set | frozenset):
        return type(value), sorted(map(repr, value))
    if isinstance(value, Page):
        return Page, described(value.first), described(value.rest)
    if isinstance(value, list | tuple | dict):
        parts = value.items() if isinstance(value, dict) else value
        return type(value), [described(part) for part in parts]
    return repr(value)


def travelled(value, annotation):
    text = json.dumps(encode(value, annotation, WHAT), ensure_ascii=False, allow_nan=False)
    return decode(json.loads(text.encode()), annotation, WHAT)


def nested(depth, value=1):
    for _ in range(depth):
        value = [value]
    return value


class RoundTripTest(unittest.TestCase):
    def assert_travels(self, value, annotation):
        self.assertEqual(described(travelled(value, annotation)), described(value), annotation)

    def test_random_values_of_every_type(self):
        rng = random.Random(1)
        for _ in range(600):
            annotation, make = random_type(rng)
            self.assert_travels(make(), annotation)

    def test_the_json_forms(self):
        for value, data in (
                (ID, str(ID)), (Decimal("1.10"), "1.10"), (date(2030, 1, 31), "2030-01-31"),
                (datetime(2030, 1, 31, 7, 30, tzinfo=UTC), "2030-01-31T07:30:00+00:00"),
                (timedelta(minutes=1, seconds=30), "PT90S"), (timedelta(seconds=-0.5), "-PT0.5S"),
                (Path("cat.png"), "cat.png"), (b"\xff\0", "/wA="), (Color.RED, "red"),
                (Access(3), 3), (Line(Decimal(2)), {"price": "2", "count": 1}),
                (Point(date(2030, 1, 31)), {"day": "2030-01-31", "height": 0.0}),
                (Model("a"), {"name": "a"}), (set("dcbae"), list("abcde"))):
            annotation = Path if isinstance(value, Path) else type(value)
            self.assertEqual(repr(encode(value, annotation, WHAT)), repr(data))
        self.assertEqual(encode({1: 2}, dict[int, int], WHAT), {"1": 2})
        self.assertEqual(set(SCALARS), {"UUID", "Decimal", "datetime", "date", "timedelta", "Path",
                                        "bytes"})

    def test_other_forms_that_a_client_may_send(self):
        for data, value in (
                (9.99, Decimal("9.99")), (90, timedelta(seconds=90)),
                ("P1DT2H3M4.5S", timedelta(days=1, hours=2, minutes=3, seconds=4.5)),
                ("2030-01-31T07:30Z", datetime(2030, 1, 31, 7, 30, tzinfo=UTC)),
                ({"price": 2}, Line(Decimal(2)))):
            self.assertEqual(decode(data, type(value), WHAT), value)

    def test_edge_cases(self):
        counted = Counted("a")
        counted.count = 5
        for value, annotation in (
                (1, float), (-0.0, float), (10 ** 4299, int), (Decimal("-Infinity"), Decimal),
                (timedelta.max, timedelta), (timedelta.min, timedelta), (timedelta(), timedelta),
                (datetime.max.replace(tzinfo=UTC), datetime), (counted, Counted), ((), tuple[()]),
                ([1, "a"], list), ((1, "a"), tuple), ({"a": 1}, dict), ({"id": ID}, Options),
                ({(1, ID): 2}, dict[tuple[int, UUID], int]), (Color.RED, Literal[Color.RED]),
                (nested(DEPTH_MAX), Any), ("a", typing.LiteralString), (1, object), (1, T),
                (ID, typing.TypeVar("T", bound=UUID)), (None, None)):
            self.assert_travels(value, annotation)

    def test_unions(self):
        for annotation, values in (
                (UUID | str, [ID, "a"]), (str | UUID, [str(ID)]), (float | int | bool, [1, True]),
                (Decimal | int, [Decimal(1), 1]), (timedelta | float, [timedelta(1), 1.5]),
                (datetime | date, [date.min, datetime.min.replace(tzinfo=UTC)]),
                (list[int] | list[UUID], [[1], [ID]]), (Line | Point, [Point(date.min)]),
                (Path | Callable | None, [Path("a"), None])):
            for value in values:
                self.assert_travels(value, annotation)

    @unittest.skipUnless(BERLIN, "needs time zone data")
    def test_a_datetime_keeps_its_zone_when_the_clocks_change(self):
        for month, day, fold in ((10, 27, 0), (10, 27, 1), (3, 31, 0)):
            self.assert_travels(datetime(2030, month, day, 2, 30, fold=fold, tzinfo=BERLIN),
                                datetime)
        self.assertEqual(encode(datetime(2030, 1, 1, tzinfo=BERLIN), datetime, WHAT),
                         "2030-01-01T00:00:00+01:00[Europe/Berlin]")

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

    @unittest.skipIf(sys.version_info < (3, 12), "needs the type statement")
    def test_type_statements(self):
        names = {"UUID": UUID}
        exec("type Tree[T] = T | list[Tree[T]]\ntype Ids = Tree[UUID]", names)    # noqa: S102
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
                (Any, [ID, {1: 2}, {1}, b"", Color.RED, Level.LOW, Point(date.min), cycle, "\ud800",
                       {"\udc00": 1}, float("nan"), [float("inf")], 10 ** 4300,
                       nested(DEPTH_MAX + 1), nested(5000), collections.OrderedDict()]),
                (int, [True, 1.0, "1", None, Level.LOW, -10 ** 5000]), (bool, [1]),
                (float, [True, float("nan"), Decimal(1)]), (str, [Color.RED, "\ud83d\ude00", b""]),
                (Color, ["red"]), (UUID, [str(ID)]), (Path, ["a", Path("\udcff")]),
                (date, [datetime.min.replace(tzinfo=UTC)]), (datetime, [date.min]),
                (Decimal, [1.5, Decimal("NaN"), Decimal("sNaN")]), (bytes, [bytearray()]),
                (list[int], [(1,), ["a"]]), (Sequence[str], [("a",), "a"]), (set, [{(1,)}]),
                (tuple[int, int], [(1,), (1, 2, 3), [1, 2]]), (tuple, [Point(date.min)]),
                (dict, [{1: 2}, collections.Counter()]), (dict[int | str, int], [{1: 2}]),
                (dict[int | str, str], [{"1": "a", 1: "a"}]), (set[str | Color], [{Color.RED}]),
                (str | UUID, [ID]), (UUID | str, [str(ID)]), (list[int] | tuple[int], [(1,)]),
                (Literal[1, False], [True, 0, 2]), (Order, [order, Line(Decimal(1))]),
                (Line, [special(Decimal(1))]), (Doubling, [Doubling(1)]), (Model, [Model(ID)]),
                (Options, [{}, {"id": ID, "more": 1}]), (complex, [1j]), (Callable, [len])):
            for value in values:
                self.refusal(encode, value, annotation)

    def test_the_error_names_the_value_and_its_place(self):
        advice = "; convert it, or change the annotation"
        self.assertEqual(self.refusal(encode, Order(ID, [Line(1.5)]), Order | None),
                         "1.5 at ['lines'][0]['price'] is not of type Decimal" + advice)
        self.assertEqual(self.refusal(encode, {"a": Path("b")}, dict[str, str | Path]),
                         f"{Path('b')!r} at ['a'] would arrive as the str 'b'" + advice)
        self.assertIn("has no annotation", self.refusal(encode, [ID], Any))
        self.assertIn("LookupError: no label", self.refusal(decode, {"label": ""}, Counted))

    def test_data_that_does_not_fit(self):
        for annotation, items in (
                (int, [True, 1.5, "1"]), (UUID, [1, "a"]), (bytes, ["a", "é", "YQ==!"]),
                (Decimal, [True, "a", [0, [1], 0]]), (timedelta, [1e300, "P", "PT", "P1Y", True]),
                (datetime, ["2030-01-31", "2030-01-31T00:00[No/Where]"]), (Level, [True, 3]),
                (Line, [{}, {"price": 1, "more": 1}, [1]]), (Model, [{}, 1]), (set, [[[]]]),
                (dict[int, int], [{"a": 1}, {"[" * 5000: 1}]), (list[str], ["ab", {}]),
                (Any, [nested(5000), float("inf")])):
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
        for args, reason in (([], "missing a required argument"), ([1], "1 is not the JSON form"),
                             ([{"label": ""}], "LookupError: no label")):
            job = queue.submit(json={"task": "echo", "args": args})
            self.cluster.run(raises=False)
            self.assertEqual(job.state(), "pending")
            self.assertIn(reason, str(job.progress()))
        self.cluster.run("1d", raises=False)
        self.assertEqual((len(self.cluster.dead()), self.seen), (3, []))
