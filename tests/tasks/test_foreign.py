"""JSON that other languages, or other versions of an app, have written.

foreign/ has the programs that wrote its fixtures, with Go 1.26, Node.js 20, and Java 17 with
Jackson 2.14 and Gson 2.10.
"""

import dataclasses
import inspect
import unittest
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal
from unittest import mock

from raftnet.tasks import App, JobError, gather, receive, sleep, step
from raftnet.tasks.serialization.scalars import loads
from raftnet.tasks.serialization.values import READING_STORED, decode
from tests.tasks.randomvalues import ID, WHAT, Color, Level, Options, Point, described
from tests.tasks.test_app import AppCase


@dataclasses.dataclass
class Order:
    price: Decimal
    tags: list[str]
    labels: dict[str, str]
    counts: dict[int, int]


@dataclasses.dataclass
class Ok:
    id: int


@dataclasses.dataclass
class Declined:
    id: int
    reason: str


def ping():
    return []


def mail(to: str):
    return [to]


def order(order: Order):
    return [order]


def count(number: int):
    return [number]


def remind(at: datetime, ahead: timedelta, day: date):
    return [at, ahead, day]


def upload(*photos: bytes):
    return list(photos)


def paint(color: Color):
    return [color]


EXPECTED = {
    ping: [],
    mail: ["Zoë <😀>\u2028"],
    order: [Order(Decimal("19.90"), [], {}, {7: 2})],
    count: [10**21],
    remind: [datetime(2030, 1, 31, 7, 30, 0, 123_000, UTC), timedelta(0, -90), date(2030, 1, 31)],
    upload: [b"\xfb\xff\0\1", b"\xfb\xff\0\1", b""],
    paint: [Color.RED],
}


class MessageTest(AppCase):
    def submit(self, data):
        job = self.client.queue("shop").submit(data)
        self.cluster.run(raises=False)
        return job

    def test_the_messages_of_real_programs(self):
        for function in EXPECTED:

            def record(*args, function=function, **kwargs):
                self.seen.append(function(*args, **kwargs))

            record.__signature__ = inspect.signature(function)
            self.app.task(name=function.__name__)(record)
        for name in ("go", "node", "jackson", "gson"):
            lines = (Path(__file__).parent / f"foreign/{name}.jsonl").read_bytes().splitlines()
            for encoding, end in (
                ("utf-8", ""),
                ("utf-8-sig", "\n"),
                ("utf-8", "\r\n"),
                ("utf-8-sig", "\r\n"),
                ("utf-16", "\r\n"),
            ):
                self.seen.clear()
                for line in lines:
                    self.submit((line.decode().replace("{", "{" + end) + end).encode(encoding))
                self.assertEqual(described(self.seen), described(list(EXPECTED.values())), name)

    def test_empty_arguments_are_absent(self):
        for empty in ("null", "[]", "{}"):
            self.submit(f'{{"task": "note", "args": {empty}, "kwargs": {empty}}}')
        self.assertEqual(self.seen, [None] * 3)

    def test_an_error_names_the_field(self):
        for text, reason in (
            ('{"task": "note", "args": 0}', '"args" is not an array'),
            ('{"task": "note", "kwargs": [1]}', '"kwargs" is not an object'),
            ('{"Task": "note"}', 'no field "task"'),
            ("[]", 'no field "task"'),
            ('{"task": "note"} 1', "not JSON"),
            (b"\xff", "not JSON"),
        ):
            self.assertRaisesRegex(JobError, reason, self.submit(text).result)

    def test_events_and_results_keep_their_digits(self):
        @App("go").task
        def price() -> Decimal: ...

        def total():
            found = [receive("it", list[Decimal]), receive("plain"), gather("all", [price.bind()])]
            sleep("pause", 1)
            self.seen.extend(found)

        self.enterContext(mock.patch.object(self.cluster, "_should_serve", "shop".__eq__))
        job = self.client.queue("shop").job(self.start(total).id)
        job.send("it", b"\xef\xbb\xbf[19.90]\r\n")
        job.send("plain", b"19.90")
        (alone,) = self.app.enqueue([price.bind()])
        self.cluster.run()
        for message in self.client.queue("go").lease(60, 2):
            message.ack(b"1.000000000000000001")
        self.cluster.run("1m")
        exact = Decimal("1.000000000000000001")
        self.assertEqual(
            described([*self.seen, alone.result()]),
            described([[Decimal("19.90")], 19.9, [exact], exact]),
        )

    def test_an_event_that_looks_like_an_envelope_arrives_whole(self):
        job = self.start(lambda: receive("it"))
        job.send("it", value := {"value": 1, "raftnet_notes": 2})
        self.cluster.run()
        self.assertEqual(job.result(), value)

    def test_a_rollback_reads_results_steps_and_events_but_retries_arguments(self):
        def pay() -> Declined:
            return Declined(1, "new")

        def workflow():
            self.seen[:] = step("pay", pay), receive("it", pay.__annotations__["return"])
            sleep("pause", 1)

        @self.app.task(retries=0)
        def refund(receipt: Ok) -> Ok: ...

        paid = self.start(pay)
        self.start(workflow).send("it", Declined(2, "new"))
        self.cluster.run()
        pay.__annotations__["return"] = Ok
        self.cluster.run(2)
        self.assertEqual([*self.seen, refund.job(paid.id).result()], [Ok(1), Ok(2), Ok(1)])
        job = self.submit('{"task": "refund", "args": [{"id": 1, "reason": "new"}]}')
        self.assertIn("has no field 'reason'", job.progress().reason)


class FormTest(unittest.TestCase):
    def assert_read(self, *cases):
        for annotation, text, value in cases:
            self.assertEqual(
                described(decode(loads(text), annotation, WHAT, mode=READING_STORED)),
                described(value),
                text,
            )

    def test_forms_with_one_meaning(self):
        self.assert_read(
            (int, "2.0", 2),
            (int, "9007199254740993.0", 2**53 + 1),
            (int, "1e23", 10**23),
            (int, "0e999999999", 0),
            (Level, "2.0", Level.HIGH),
            (Literal[2], "2.00", 2),
            (Decimal, "1e400", Decimal("1e400")),
            (float, "1.50", 1.5),
            (Any, "[1e2]", [100.0]),
            (timedelta, '"00:01:30"', timedelta(0, 90)),
            (timedelta, '"P1W"', timedelta(7)),
            (timedelta, '"-1.00:00:00.5000000"', -timedelta(1, 0.5)),
            (timedelta, '"PT-0.5S"', timedelta(0, -0.5)),
            (timedelta, "1.50", timedelta(0, 1.5)),
            (timedelta, '"P0Y0M1DT0,5H"', timedelta(1, 1800)),
            (bytes, r'"aGVsbG8=\n"', b"hello"),
            (time, "[7, 30, 0, 5000]", time(7, 30, 0, 5)),
            (dict[str, int], "[]", {}),
            (set[int], "null", set()),
            (tuple[int, ...], "{}", ()),
            (Point, '{"day": "0001-01-01", "new": 1}', Point(date.min)),
            (Options, f'{{"id": "{ID}", "new": 1}}', {"id": ID}),
        )
        first, second = decode([None, None], list[list[int] | int], WHAT)
        self.assertIsNot(first, second)

    def test_a_union_tries_the_basic_rules_first(self):
        self.assert_read(
            (bytes | str, '"-_8AAQ"', "-_8AAQ"),
            (bytes | int, '"YQ"', b"a"),
            (timedelta | str, '"P1W"', "P1W"),
            (time | str, '"07:30"', "07:30"),
            (int | Decimal, "2.0", Decimal("2.0")),
            (Decimal | float, "2.50", 2.5),
            (list[int] | list[float], "[2.0]", [2.0]),
            (list[int] | None, "null", None),
            (Color | str, '"RED"', "RED"),
            (dict[bytes | int, int], '{"100": 1}', {100: 1}),
            (Ok | Declined, '{"id": 1, "reason": "a"}', Declined(1, "a")),
            (Ok | Declined, '{"id": 1, "reason": "a", "new": 1}', Declined(1, "a")),
            (Declined | Ok, '{"id": 1, "new": 1}', Ok(1)),
        )

    def test_other_forms_are_refused_with_the_expected_one(self):
        for annotation, texts, advice in (
            (int, ["2.5", "2.0000000000000000001", "1e999", "1e-999", '"2"'], "whole number"),
            (timedelta, ['"P1M"', '"01:30"', '"00:61:00"', "[]"], "PT90S"),
            (datetime, ["1896075000", "[2030, 1, 31]", "[2030, 1, 31, 0, 0, 0, 5]"], "T07:30"),
            (date, ['"2030-01-31T23:00:00Z"', "[2030, 1, 31, 0]"], "2030-01-31"),
            (bytes, ['"secret"', '"a b"', "[256]", '"+_8A"'], "base64"),
            (Decimal, ["NaN", "-Infinity"], "as text"),
            (Decimal, ["null"], "a number"),
            (time, ['"2030-01"'], "07:30:00"),
            (Color, ['"Red"'], "one of"),
            (tuple[int], ["null"], "an array"),
            (list | dict, ["null"], "exact form"),
        ):
            for text in texts:
                with self.assertRaisesRegex(TypeError, rf"at \['a'\] .*; send .*{advice}"):
                    decode({"a": loads(text)}, dict[str, annotation], WHAT)
