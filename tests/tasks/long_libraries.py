"""Values of Django and NumPy as arguments, steps, events and results. .ci/run installs both."""

import random
import unittest
from typing import Any

import numpy
from django.db.models import IntegerChoices, TextChoices
from django.utils.datastructures import MultiValueDict
from django.utils.functional import lazystr
from django.utils.safestring import SafeString

from raftnet.tasks.serialization.values import encode
from tests.tasks.randomvalues import WHAT, described, journey

Size, Rank = TextChoices("Size", "SMALL"), IntegerChoices("Rank", "FIRST")


class LibraryTest(unittest.TestCase):
    def test_a_value_arrives_as_its_annotated_class(self):
        for value, plain in (
            (Size.SMALL, "SMALL"),
            (Rank.FIRST, 1),
            (SafeString("<b>"), "<b>"),
            (numpy.float64(0.1), 0.1),
            (numpy.str_("a"), "a"),
            (numpy.int64(7), 7),
            (numpy.float32(0.5), 0.5),
        ):
            for annotation, expected in ((type(plain), plain), (Any, plain), (type(value), value)):
                self.assertEqual(
                    described(journey([value], list[annotation], random.Random(1))),
                    described([[expected]] * 4),
                )

    def test_a_refusal_says_what_to_pass(self):
        for value, annotation, text in (
            (MultiValueDict({"a": ["1", "2"]}), dict[str, str], "pass a plain dict"),
            (MultiValueDict({"a": ["1", "2"]}), Any, "is not plain JSON"),
            (lazystr("a"), str, r"with str\(\)"),
            (numpy.True_, bool, r"with bool\(\)"),
            (numpy.zeros(2), list[float], "is not of type list"),
            (numpy.timedelta64(5, "ns"), int, "is not a plain int"),
            (numpy.float64("nan"), float, "is not a number that JSON can hold"),
        ):
            self.assertRaisesRegex(TypeError, text, encode, value, annotation, WHAT)
