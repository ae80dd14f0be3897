"""Real pydantic models as arguments and results. .ci/run installs pydantic."""

import functools
import json
import random
import unittest
from collections.abc import Sequence
from datetime import UTC, datetime, time, timedelta
from decimal import Decimal
from pathlib import PureWindowsPath
from typing import Annotated, Any, Generic, TypeVar
from unittest import mock
from uuid import UUID, uuid4

from pydantic import (
    AliasChoices,
    AliasPath,
    AwareDatetime,
    BaseModel,
    EmailStr,
    Field,
    HttpUrl,
    ImportString,
    Json,
    PlainSerializer,
    PlainValidator,
    PositiveInt,
    RootModel,
    SecretStr,
    computed_field,
    create_model,
)
from pydantic.dataclasses import dataclass

from raftnet.tasks import gather, receive, then
from raftnet.tasks.serialization import models
from raftnet.tasks.serialization.scalars import loads
from raftnet.tasks.serialization.signatures import result_annotation
from raftnet.tasks.serialization.values import READING_STORED, decode, encode
from tests.tasks.randomvalues import (
    BERLIN,
    HASHABLE,
    ID,
    WHAT,
    described,
    journey,
    random_type,
    travelled,
)
from tests.tasks.test_app import AppCase
from tests.tasks.test_frozendict import frozendict, needs_frozendict

T = TypeVar("T")


class Line(BaseModel, strict=True, extra="forbid"):
    id: UUID
    price: Decimal
    at: datetime = datetime(2030, 1, 31, tzinfo=UTC)

    @computed_field
    def doubled(self) -> Decimal:
        return self.price * 2


class Page(BaseModel, Generic[T]):
    items: list[T]
    notes: Any = None


class Aliased(BaseModel):
    user_id: int = Field(alias="userId")
    raw: Json[list[int]]


class Shown(BaseModel):
    user_id: int = Field(serialization_alias="userId")


class Login(BaseModel):
    password: SecretStr


class Change(BaseModel, frozen=True):
    name: str | None = None
    email: str | None = None


def random_model(rng, depth=2):
    """Return a new model class, and a function that makes instances with some fields unset."""
    fields, makers = {}, {}
    for name in ("a", "b", "c")[: rng.randint(1, 3)]:
        kind, make = _random_field(rng, depth)
        alias = rng.choice([None, None, "alias", "validation_alias", "serialization_alias"])
        default = rng.choice([{}, {"default": None}, {"default_factory": make}])
        fields[name] = (
            rng.choice([kind, kind | None]),
            Field(**default, **{alias: name.upper()} if alias else {}),
        )
        makers[name.upper() if alias in ("alias", "validation_alias") else name] = make, default
    model = create_model("Random", id=(UUID, Field(default_factory=uuid4)), **fields)
    return model, lambda _=None: model(
        **{
            key: make()
            for key, (make, default) in makers.items()
            if not default or rng.random() < 0.5
        }
    )


def _random_field(rng, depth):
    if depth and rng.random() < 0.5:
        kind, make = random_model(rng, depth - 1)
    else:
        kind = rng.choice([UUID, Decimal, datetime, time, float])
        make = functools.partial(HASHABLE[kind], rng)
    return rng.choice(
        [
            (kind, lambda: make()),
            (list[kind], lambda: [make(), make()]),
            (dict[int, kind], lambda: {2: make(), 1: make()}),
            (tuple[int, kind], lambda: (1, make())),
        ]
    )


def random_models(rng):
    """As `random_type`, with a random model in each leaf."""
    return random_type(rng, rng.randrange(3), dict([random_model(rng)]))


class ModelTest(unittest.TestCase):
    def test_random_models_through_wrapped_workflows(self):
        rng = random.Random(1)
        self.enterContext(mock.patch("raftnet.tasks.connection.warn"))  # zones in results
        for _ in range(300):
            annotation, make = random_models(rng)
            *seen, result = journey(value := make(), annotation, rng)
            self.assertEqual(described(seen), described([value] * 3))
            self.assertEqual(result, value)

    def test_awkward_models(self):
        class Awkward(BaseModel, extra="allow", validate_assignment=True):
            path: int = Field(0, validation_alias=AliasPath("list", 1, "id"))
            choice: int = Field(0, validation_alias=AliasChoices("one", "two"))
            items: Sequence[Change] = ()
            rounded: Annotated[Decimal, PlainSerializer(float)] = Decimal("1.50")
            keys: dict[datetime, Change] = {}
            members: frozenset[Change] = frozenset()

        at = datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=BERLIN)
        members = {Change(name=str(n), **{"email": None} if n % 2 else {}) for n in range(20)}
        for given in (
            {},
            {"list": [0, {"id": 5}], "two": 6},
            {"one": 0, "more": 1},
            {"items": (Change(),)},
            {"keys": {at: Change()}},
            {"members": members},
        ):
            value = Awkward(**given)
            self.assertEqual(described(travelled(value, Awkward)), described(value))
        for value, annotation in (
            (members, set[Change]),
            (dict.fromkeys(members), dict[Change, None]),
            (RootModel[list[Change]]([Change()]), RootModel[list[Change]]),
        ):
            self.assertEqual(
                described(journey(value, annotation, random.Random(1))[:3]), described([value] * 3)
            )
        self.assertEqual(travelled(Page(items=[1]), Page[int]), Page[int](items=[1]))

    def test_a_generated_default_is_not_generated_again(self):
        days = ["Monday"]
        model = create_model(
            "Day", day=(str, Field(default_factory=lambda: days[-1], serialization_alias="DAY"))
        )
        data = encode(model(), model, WHAT)
        days.append("Tuesday")
        self.assertEqual(decode(data, model, WHAT).day, "Monday")

    def test_a_pydantic_dataclass_with_an_alias(self):
        @dataclass
        class Patch:
            change: Change
            user_id: int = Field(0, alias="userId")

        found = travelled(Patch(Change(), userId=7), Patch)
        self.assertEqual((found.user_id, found.change.model_fields_set), (7, set()))

    def test_field_types(self):
        own = Annotated[complex, PlainValidator(lambda text: complex(text)), PlainSerializer(str)]
        for annotation, value in (
            (HttpUrl, HttpUrl("https://example.com/")),
            (EmailStr, "Ada@Example.COM"),
            (AwareDatetime, datetime(2030, 1, 31, tzinfo=BERLIN)),
        ):
            self.assertEqual(
                described(journey([value], list[annotation | int], random.Random(1))),
                described([[value]] * 4),
            )
        self.assertEqual(travelled(1j, own), 1j)
        self.assertEqual(travelled(-1, PositiveInt), -1)

    def test_a_refusal_says_what_to_pass(self):
        class Longer(Change, frozen=True):
            age: int = 1

        for value, annotation, text in (
            (SecretStr("hidden"), SecretStr, r"is a secret.*pass get_secret_value\(\)"),
            (Login(password="hidden"), Login, r"at \['password'\] is a secret"),
            ("https://example.com/", HttpUrl, "would arrive as the .*Url"),
            (datetime.fromisoformat("2030-01-31T00:00"), AwareDatetime, "timezone info"),
            (Longer(), Change, "would arrive as the Change"),
        ):
            with self.assertRaisesRegex(TypeError, text) as caught:
                encode(value, annotation, WHAT)
            self.assertNotIn("hidden", str(caught.exception))

    def test_a_message_cannot_name_code(self):
        for annotation in (ImportString, ImportString[type]):
            self.assertRaisesRegex(
                TypeError, "no JSON form", decode, "json.JSONDecoder", annotation, WHAT
            )

    def test_a_windows_path_has_forward_slashes(self):
        path = Annotated[
            PureWindowsPath,
            PlainValidator(lambda text: PureWindowsPath(text)),
            PlainSerializer(str),
        ]
        model = create_model("Photo", paths=(list[path], Field(alias="all")), text=(str, "a\\b"))
        with mock.patch.object(models, "_HAS_BACKSLASHES", True):
            self.assertEqual(
                encode(model(all=["a/b"]), model, WHAT), {"all": ["a/b"], "text": "a\\b"}
            )

    def test_the_forms_of_other_languages(self):
        class Order(BaseModel):
            lines: list[Line] = Field(alias="all")
            tags: Sequence[str]
            wait: timedelta | int
            more: Any

        order = decode(
            loads(f"""{{"all": [{{"id": "{ID}", "price": 1.000000000000000010}}],
                              "tags": null, "wait": "PT-1M-30S", "more": 1.50}}"""),
            Order,
            WHAT,
        )
        self.assertEqual(
            described([order.lines[0].price, order.tags, order.wait, order.more]),
            described([Decimal("1.000000000000000010"), [], timedelta(0, -90), 1.5]),
        )

    def test_stored_values_may_have_unknown_fields(self):
        class Ok(BaseModel, extra="forbid"):
            id: int

        class Declined(Ok):
            reason: str

        data, value = {"id": 1, "reason": "a", "new": 1}, Declined(id=1, reason="a")
        self.assertEqual(decode(data, Ok | Declined, WHAT, mode=READING_STORED), value)
        self.assertEqual(
            decode({"items": [data]}, Page[Ok | Declined], WHAT, mode=READING_STORED).items, [value]
        )
        self.assertRaisesRegex(TypeError, "new Extra inputs", decode, data, Declined, WHAT)

    def test_models_come_back_equal(self):
        line = Line(id=ID, price=Decimal("1.10"))
        for value in (
            line,
            Page[Line](items=[line]),
            Aliased(userId=1, raw="[1]"),
            Shown(user_id=1),
            RootModel[set[UUID]]({ID}),
        ):
            self.assertEqual(travelled(value, type(value)), value)
            self.assertEqual(travelled([value], list[Login | type(value) | None]), [value])
        self.assertIs(result_annotation(Line.model_validate), Line)

    def test_models_that_would_change_are_refused(self):
        for value in (
            Login(password="a"),
            Page(items=[ID]),
            Page[int](items=[], notes=ID),
            Page[float](items=[float("nan")]),
            Page[bytes](items=[b"\xff"]),
        ):
            with self.assertRaisesRegex(TypeError, rf"\A{WHAT}: .*\Z", msg=value):
                encode(value, type(value), WHAT)

    def test_a_validation_error_is_one_line(self):
        with self.assertRaisesRegex(TypeError, r"\A.*ValidationError: .* price Field required.*\Z"):
            decode({"id": str(ID)}, Line, WHAT)


class UnsetTest(AppCase):
    def setUp(self):
        super().setUp()

        @self.app.task
        def update(*changes: Change, more: Sequence[Change] = ()) -> list[dict]:
            self.seen.append([each.model_dump(exclude_unset=True) for each in (*changes, *more)])
            return self.seen[-1]

        self.update = update

    def test_the_json_has_every_field(self):
        self.assertEqual(
            json.loads(self.update.bind(Change(name="Bea")).body()),
            {
                "task": "update",
                "args": [{"name": "Bea", "email": None}],
                "raftnet_notes": {"args.0": {"unset": ["email"]}},
            },
        )

    def test_children_that_differ_only_in_their_set_fields(self):
        changes = [Change(), Change(name=None)]

        def parent():
            changes.reverse()  # in each run
            then(self.update.bind(more=[Change(email="a")]))
            found = gather("all", map(self.update.bind, changes))
            return found == [[each.model_dump(exclude_unset=True)] for each in changes]

        job = self.start(parent)
        self.cluster.run()
        self.assertEqual((job.result(), self.seen[-1]), (True, [{"email": "a"}]))

    def test_the_order_of_a_set_does_not_change_the_calls_of_a_gather(self):
        class Tagged(BaseModel):
            tags: set[int]

        @self.app.task
        def total(model: Tagged) -> int:
            return sum(model.tags)

        orders = iter([[0, 8]])  # these collide in a small set, which keeps their order
        job = self.start(lambda: gather("all", [total.bind(Tagged(tags=next(orders, [8, 0])))]))
        self.cluster.run()
        self.assertEqual(job.result(), [8])

    def test_the_notes_of_many_models_take_little_room(self):
        job = self.update.enqueue(more=[Change()] * 33_000)  # 97 % of a message
        self.cluster.run()
        self.assertEqual(job.result(), [{}] * 33_000)

    def test_an_event_may_be_received_as_another_class(self):
        job = self.start(
            lambda: self.seen.extend(
                [
                    receive("plain"),
                    receive("page", Page[Change]).items[0].model_fields_set,
                    receive("root", RootModel[list[Change]]).root[0].model_fields_set,
                    receive("list", list[Change])[0].model_fields_set,
                ]
            )
        )
        changes = [Change(name="a")]
        for name, value in (
            ("plain", changes),
            ("page", {"items": changes}),
            ("root", changes),
            ("list", RootModel[list[Change]](changes)),
        ):
            job.send(name, value)
        self.cluster.run()
        self.assertEqual(self.seen, [[{"name": "a", "email": None}], *[{"name"}] * 3])

    def test_a_result_has_all_fields_set_and_warns_about_a_zone(self):
        def line() -> Page[datetime]:
            return Page[datetime](items=[datetime(2030, 1, 31, tzinfo=BERLIN)])

        job = self.start(line)
        with self.assertLogs(level="WARNING") as logs:
            self.cluster.run()
        self.assertIn("loses the name of a time zone", logs.output[0])
        self.assertEqual(job.result().model_fields_set, {"items", "notes"})

    @needs_frozendict
    def test_models_and_times_in_a_frozendict_keep_their_notes(self):
        class Plan(BaseModel):
            starts: frozendict[str, datetime]

        changes = frozendict(a=Change(name="a"), b=Change(email=None))
        plan = Plan(starts=frozendict(a=datetime(2030, 1, 31, tzinfo=BERLIN)))
        received = travelled(changes, frozendict[str, Change])
        self.assertIs(type(received), frozendict)
        self.assertEqual(described(dict(received)), described(dict(changes)))
        self.assertEqual(repr(travelled(plan, Plan)), repr(plan))
        (member,) = travelled({changes}, set[frozendict[str, Change]])
        self.assertEqual(member["a"].model_fields_set, {"name"})

    def test_damaged_notes_do_not_run_the_task(self):
        for notes in (1, "a", "YQ==", {"args.0": 1}, {"args.0": {"unset": 1}}):
            job = self.client.queue("shop").submit(
                json={"task": "update", "args": [{}], "raftnet_notes": notes}
            )
            self.cluster.run(raises=False)
            self.assertRegex(job.progress().reason, "^TypeError: ")
        self.assertEqual(self.seen, [])
