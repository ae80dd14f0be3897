"""A function's annotations convert its arguments and its result."""

from __future__ import annotations

import functools
import time
import unittest
from collections.abc import Awaitable
from datetime import date
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Self
from uuid import UUID, uuid4

from raftnet.tasks.serialization.signatures import Signature, result_annotation

if TYPE_CHECKING:
    from fractions import OnlyInStubs as Fraction

ID = UUID(int=1)


def mail(to: UUID, /, price: Decimal, *days: date, share: Fraction = 0, **more: bytes) -> date:
    raise NotImplementedError


class Shop:
    def price(self) -> Decimal:
        raise NotImplementedError

    @classmethod
    def open(cls) -> Self:
        raise NotImplementedError

    async def __call__(self) -> UUID:
        raise NotImplementedError


def promise() -> Awaitable[UUID]:
    raise NotImplementedError


def defined(source: str) -> dict[str, Any]:
    """Run the source as a module without this one's __future__ import."""
    names = {"UUID": UUID, "__name__": __name__}
    exec(compile(source, "<test>", "exec", dont_inherit=True), names)  # noqa: S102
    return names


class SignatureTest(unittest.TestCase):
    def test_each_kind_of_parameter(self):
        # The wrapper of the second function belongs to another module.
        for function in (mail, functools.singledispatch(mail)):
            signature = Signature(function, "mail")
            for call, data in (
                (
                    ([ID, Decimal(2), date.min], {"to": b"a", "share": [1]}),
                    ([str(ID), "2", "0001-01-01"], {"to": "YQ==", "share": [1]}),
                ),
                (([ID], {"price": Decimal(2)}), ([str(ID)], {"price": "2"})),
            ):
                self.assertEqual(signature.encode_arguments(*call), data)
                self.assertEqual(signature.decode_arguments(*data), call)
            self.assertEqual(signature.encode_result(date.min), "0001-01-01")
            self.assertEqual(signature.decode_result("0001-01-01"), date.min)

    def test_errors_name_the_task_and_the_parameter(self):
        signature = Signature(mail, "send")
        for convert in (signature.encode_arguments, signature.decode_arguments):
            for args, kwargs, text in (
                ([1, 2], {}, "the argument 'to' of send: 1 is not"),
                ([1], {}, r"the arguments do not fit send\(to, .*missing.*'price'"),
                ([1, 2], {"price": 3}, "the arguments do not fit .*multiple values"),
            ):
                with self.assertRaisesRegex(TypeError, f"^{text}"):
                    convert(args, kwargs)
        with self.assertRaisesRegex(TypeError, "^the result of send: 1 is not of type date"):
            signature.encode_result(1)
        with self.assertRaisesRegex(TypeError, r"\A.{1,300}\Z"):
            Signature(promise, "promise").decode_arguments([], {"\n" * 999: 1})

    def test_an_annotation_is_resolved_when_its_parameter_is_first_used(self):
        names = defined("def f(a: 'UUID', b: list['Later'] = ()): ...")
        signature = Signature(names["f"], "f")
        signature.encode_arguments([ID], {})
        names["Later"] = Decimal
        self.assertEqual(signature.decode_arguments([str(ID), ["1"]], {}), ([ID, [Decimal(1)]], {}))

    def test_deferred_annotations(self):
        names = defined(
            "import dataclasses\n@dataclasses.dataclass\n"
            "class Node:\n    id: UUID\n    next: Node | None\n    more: Missing = 1\n"
            "def f(a: Node, b: list[Missing]) -> UUID: ..."
        )
        signature, node = Signature(names["f"], "f"), names["Node"]
        call = ([node(ID, node(ID, None)), [1]], {})
        self.assertEqual(signature.decode_arguments(*signature.encode_arguments(*call)), call)
        self.assertEqual(signature.decode_result(str(ID)), ID)

    def test_the_result_of_any_callable(self):
        wrapper = functools.update_wrapper(Shop(), mail)
        for function, expected in (
            (lambda: 1, Any),
            (time.time, Any),
            (len, Any),
            (uuid4, Any),
            (Decimal, Decimal),
            (mail, date),
            (functools.partial(mail, ID), date),
            (functools.partial(UUID), UUID),
            (functools.cache(functools.partial(mail)), date),
            (wrapper, date),
            (Shop(), UUID),
            (Shop().price, Decimal),
            (Shop.open, Shop),
            (promise, UUID),
        ):
            self.assertIs(result_annotation(function), expected, function)
