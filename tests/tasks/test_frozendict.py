"""Python 3.15's frozendict works wherever a dict does, and arrives as its annotation says."""

import builtins
import unittest
from collections.abc import Mapping, MutableMapping
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Any, TypedDict

from raftnet import App, MalformedError
from raftnet.tasks import current, receive, report, sleep, step
from raftnet.tasks.serialization.values import decode, encode
from raftnet.zatt import stored
from tests.tasks.randomvalues import WHAT, travelled
from tests.tasks.test_app import AppCase

frozendict = getattr(builtins, "frozendict", None)
needs_frozendict = unittest.skipUnless(frozendict, "needs Python 3.15")


@needs_frozendict
class AnnotationTest(unittest.TestCase):
    def assert_arrives(self, value, annotation, expected):
        self.assertEqual(repr(travelled(value, annotation)), repr(expected), annotation)

    def test_a_frozendict_arrives_where_it_is_annotated(self):
        class Stock(frozendict):
            pass

        @dataclass
        class Order:
            prices: frozendict[str, Decimal]

        prices = frozendict(tea=Decimal("19.90"))
        sizes = frozendict(tea=(1, 2))
        for value, annotation in [
            (frozendict(tea=[1]), frozendict),
            (prices, frozendict[str, Decimal]),
            (frozendict({date(2030, 1, 31): prices}), frozendict[date, frozendict[str, Decimal]]),
            (Stock(tea=1), Stock),
            (Order(prices), Order),
            (prices, frozendict[str, Decimal] | None),
            (prices, str | list[str] | frozendict[str, Decimal]),
            (frozendict(), list[str] | frozendict[str, Decimal]),
            ({sizes}, set[frozendict[str, tuple[int, int]]]),
            ({prices: 1}, dict[frozendict[str, Decimal], int]),
        ]:
            self.assert_arrives(value, annotation, value)
        self.assert_arrives(dict(prices), frozendict[str, Decimal], prices)

    def test_it_arrives_as_a_dict_for_the_annotations_of_a_dict(self):
        class Stock(TypedDict):
            tea: int

        for annotation in [
            Stock,
            Any,
            dict,
            dict[str, int],
            Mapping[str, int],
            MutableMapping[str, int],
            dict | None,
            dict | frozendict,
            frozendict | dict,
        ]:
            self.assert_arrives(frozendict(tea=1), annotation, {"tea": 1})

    def test_it_has_the_json_of_a_dict(self):
        annotation = frozendict[int, Decimal]
        self.assertEqual(encode(frozendict({1: Decimal(2)}), annotation, WHAT), {"1": "2"})
        for empty in (None, [], {}):
            self.assertIs(type(decode(empty, annotation, WHAT)), frozendict)

    def test_a_part_that_would_change_is_refused(self):
        with self.assertRaisesRegex(TypeError, r"at \['tea'\] is not a plain int"):
            encode(frozendict(tea="1"), frozendict[str, int], WHAT)
        with self.assertRaisesRegex(TypeError, r"at \['tea'\] would arrive as the str"):
            encode(frozendict(tea=Decimal(1)), frozendict[str, str | Decimal], WHAT)


@needs_frozendict
class TaskTest(AppCase):
    def run_workflow(self, app, stock):
        """Return the argument, step, event, header and result of a workflow after a wait."""
        seen = []

        @app.task
        def count(given: frozendict[str, int]) -> frozendict[str, int]:
            def read() -> frozendict[str, int]:
                return stock

            seen[:] = given, step("read", read), receive("it", frozendict[str, int])
            seen.append(current().headers)
            report(stock)
            sleep("pause", 1)
            return stock

        with app.testing() as cluster:
            job = count.using(headers=frozendict(tenant="acme")).enqueue(stock)
            job.send("it", stock)
            cluster.run()
            self.assertEqual(job.progress().value, {"tea": 2})
            cluster.run(2)
            return [*seen, job.result()]

    def test_a_typed_workflow(self):
        stock = frozendict(tea=2)
        seen = self.run_workflow(App("typed", defaults=frozendict(retries=1)), stock)
        self.assertEqual(repr(seen), repr([stock, stock, stock, {"tenant": "acme"}, stock]))

    def test_without_annotations_it_arrives_as_a_dict(self):
        stock = frozendict(tea=2)
        seen = self.run_workflow(App("untyped", typed=False), stock)
        plain = {"tea": 2}
        self.assertEqual(repr(seen), repr([plain, plain, stock, {"tenant": "acme"}, plain]))

    def test_a_unique_call_equals_the_same_call_with_a_dict(self):
        note = self.note.using(unique="key")
        first = note.enqueue({"a": 1, "b": 2})
        self.assertEqual(note.enqueue(frozendict(b=2, a=1)).id, first.id)


@needs_frozendict
class ClientTest(AppCase):
    def test_transactions_and_conditions(self):
        self.client.execute(
            [
                frozendict(put="k", json=frozendict(a=1)),
                frozendict(configure="q", settings=frozendict(max_messages=7)),
            ],
            when=[frozendict(kv="k", absent=True)],
        )
        self.assertEqual(self.client.kv_get("k").json(), {"a": 1})
        self.assertEqual(self.client.queue("q").describe().settings["max_messages"], 7)
        self.client.kv_delete("k", frozendict(present=True))
        self.assertIsNone(self.client.kv_get("k"))

    def test_it_is_refused_where_a_dict_is(self):
        with self.assertRaisesRegex(MalformedError, "json= must be a list"):
            self.client.queue("q").enqueue_batch(json=frozendict(a=1))
        with self.assertRaisesRegex(MalformedError, "keep"):
            self.client.execute([{"enqueue": "q", "messages": ["a"], "keep": frozendict()}])
        self.assertEqual(self.messages("q"), [])

    def test_zatt_stores_it_as_a_dict(self):
        for plain in ({"a": 1}, {1: b"a"}):
            self.assertEqual(stored.value_data([frozendict(plain)]), stored.value_data([plain]))
        with self.assertRaisesRegex(TypeError, "could not be read back"):
            stored.value_data({frozendict(a=1): 1})
