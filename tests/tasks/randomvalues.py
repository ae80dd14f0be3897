"""Sample classes, and seeded generators of annotations, values and wrapped functions."""

import collections
import dataclasses
import enum
import functools
import json
import typing
import zoneinfo
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, NewType, NotRequired, TypedDict
from uuid import UUID

from raftnet.tasks import App, receive, sleep, step
from raftnet.tasks.serialization.scalars import loads
from raftnet.tasks.serialization.values import decode, encode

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


class Lines(Page[Line]):
    pass


class Text(str):
    def __str__(self):
        return "not its value"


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
    return "".join(rng.choices('a1 "\\\n\0é€😀', k=rng.randrange(6)))


def _decimal(rng):
    return Decimal(f"{rng.randint(-(10**40), 10**40)}E{rng.randint(-50, 5)}")


def _date(rng):
    return date.fromordinal(rng.randint(700_000, 800_000))


def _timedelta(rng):
    return timedelta(microseconds=rng.randint(-(10**19), 10**19) // 10 ** rng.randrange(20))


def _uuid(rng):
    return UUID(int=rng.getrandbits(128))


def _order(rng):
    return Order(
        _uuid(rng),
        [Line(_decimal(rng), 2)] * rng.randrange(3),
        _order(rng) if rng.random() < 0.4 else None,
        {_text(rng): [1, None]},
    )


HASHABLE = {
    type(None): lambda rng: None,
    bool: lambda rng: rng.random() < 0.5,
    str: _text,
    int: lambda rng: rng.randint(-(2**70), 2**70) >> rng.randrange(71),
    float: lambda rng: rng.uniform(-1, 1) * 10.0 ** rng.randint(-300, 300),
    UUID: _uuid,
    UserId: _uuid,
    Decimal: _decimal,
    date: _date,
    timedelta: _timedelta,
    datetime: lambda rng: (
        datetime(2030, 1, 1, tzinfo=rng.choice(ZONES)) + timedelta(seconds=rng.uniform(0, 1e8))
    ),
    Path: lambda rng: Path("/srv", _text(rng)),
    bytes: lambda rng: rng.randbytes(rng.randrange(9)),
    Color: lambda rng: rng.choice(list(Color)),
    Level: lambda rng: rng.choice(list(Level)),
    Access: lambda rng: Access(rng.randrange(4)),
    Literal["a", 7, Color.RED]: lambda rng: rng.choice(["a", 7]),
    time: lambda rng: time(rng.randrange(24), 30, 0, rng.randrange(9), rng.choice(ZONES)),
    Line: lambda rng: Line(_decimal(rng)),
    Point: lambda rng: Point(_date(rng), rng.random()),
}
LEAVES = HASHABLE | {
    Order: _order,
    Rate: lambda rng: rng.choice(list(Rate)),
    Model: lambda rng: Model(_text(rng)),
    Lines: lambda rng: Lines(Line(_decimal(rng)), []),
    collections.Counter[str]: lambda rng: collections.Counter(_text(rng)),
    Options: lambda rng: {"id": _uuid(rng), "wait": _timedelta(rng)},
    Any: lambda rng: {_text(rng): [rng.random(), True, None, _text(rng)]},
}


def random_type(rng, depth=3, leaves=LEAVES):
    """Return a supported annotation, and a function that makes random values of it."""
    if depth == 0 or rng.random() < 0.2:
        leaf = rng.choice(list(leaves))
        return leaf, lambda: leaves[leaf](rng)
    (item, make), (other, make_other) = (random_type(rng, depth - 1, leaves) for _ in range(2))
    key = rng.choice(list(HASHABLE))

    def some(function):
        return [function() for _ in range(rng.randrange(4))]

    def keys():
        return some(lambda: HASHABLE[key](rng))

    return rng.choice(
        [
            (list[item], lambda: some(make)),
            (Sequence[item], lambda: some(make)),
            (tuple[item, ...], lambda: tuple(some(make))),
            (tuple[item, other], lambda: (make(), make_other())),
            (set[key], lambda: set(keys())),
            (frozenset[key], lambda: frozenset(keys())),
            (dict[key, item], lambda: {each: make() for each in keys()}),
            (Mapping[key, item], lambda: {each: make() for each in keys()}),
            (list[item] | None, lambda: rng.choice([None, some(make)])),
            (Annotated[item, []], make),
            (Page[item], lambda: Page(make(), some(make))),
        ]
    )


_SUBCLASSES = {
    kind: type(f"Own{kind.__name__}", (kind,), {})
    for kind in (
        int,
        float,
        bytes,
        Decimal,
        list,
        tuple,
        set,
        frozenset,
        dict,
        type(Path()),
        date,
        datetime,
        timedelta,
    )
} | {str: Text}


def disguised(value, rng):
    """Return an equal value, some of whose parts are instances of subclasses."""
    kind = type(value)
    if kind is Page:
        return Page(disguised(value.first, rng), disguised(value.rest, rng))
    if kind is dict:
        return rng.choice([dict, collections.OrderedDict, _SUBCLASSES[dict]])(
            (disguised(key, rng), disguised(item, rng)) for key, item in value.items()
        )
    if kind in (list, tuple, set, frozenset):
        value = kind(disguised(item, rng) for item in value)
    if kind not in _SUBCLASSES or value in ("a", 7) or rng.random() < 0.3:  # a Literal is exact
        return value
    return _SUBCLASSES[kind](*value.__reduce__()[1] if kind.__module__ == "datetime" else [value])


def described(value: Any) -> Any:
    """Return something that is equal only for values with the same contents, classes, digits,
    time zones and set fields."""
    if isinstance(value, datetime | time):  # pydantic has its own class for fixed offsets
        return type(value), value.isoformat(), getattr(value.tzinfo, "key", None)
    if hasattr(value, "model_fields_set"):
        return type(value), sorted(value.model_fields_set), described(dict(iter(value)))
    if isinstance(value, set | frozenset):
        return type(value), sorted(repr(described(item)) for item in value)
    if isinstance(value, Page):
        return type(value), described(value.first), described(value.rest)
    if isinstance(value, list | tuple | dict):
        parts = value.items() if isinstance(value, dict) else value
        return type(value), [described(part) for part in parts]
    return repr(value)


def travelled(value, annotation):
    sent = encode(value, annotation, WHAT, note := {}), note
    data, note = loads(json.dumps(sent, ensure_ascii=False, allow_nan=False).encode())
    return decode(data, annotation, WHAT, note)


def _wrapped(run, annotation, rng):
    """Return `run` under a random decorator, and the arguments that go before its value."""

    def alone(value: annotation) -> annotation:
        return run(value)

    def second(session, value: annotation) -> annotation:
        return run(value)

    def first(value: annotation, tenant: str) -> annotation:
        return run(value)

    inner, wrapper, args, kwargs = rng.choice(
        [
            (alone, None, [], {}),
            (alone, lambda *args: alone(*args), [], {}),
            (second, lambda *args: second("session", *args), [], {}),
            (second, lambda value: second("session", value), [], {}),
            (first, lambda *args: first(*args, tenant="a"), [], {}),
            (alone, lambda tenant, *args: alone(*args), ["a"], {}),
            (alone, lambda *args, **kwargs: alone(*args), [], {"dry": True}),
        ]
    )
    return functools.wraps(inner)(wrapper) if wrapper else inner, args, kwargs


def journey(value, annotation, rng):
    """Send a value through a workflow that sleeps. Return its last run's argument, step and event,
    and its result."""
    app, seen = App("shop"), []

    def original() -> annotation:
        return value

    def run(argument):
        seen[:] = argument, step("step", original), receive("it", annotation)
        sleep("pause", 1)
        return value

    function, args, kwargs = _wrapped(run, annotation, rng)
    with app.testing() as cluster:
        job = app.task(function).enqueue(*args, value, **kwargs)
        job.send("it", value)
        cluster.run(2)
        return [*seen, job.result()]


def nested(depth, value=1):
    for _ in range(depth):
        value = [value]
    return value
