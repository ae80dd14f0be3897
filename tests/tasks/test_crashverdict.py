"""The checks of the crash test report what they should, and allow a stalled worker's calls."""

import unittest

from tests.tasks.crashverdict import problems

LEAF = "1.1"
RESULTS = {LEAF: {"path": LEAF, "tokens": ["a"], "parts": []}}


def line(event, delivery=5, token="a", id=1):
    return {
        "event": event,
        "path": LEAF,
        "id": id,
        "delivery": delivery,
        "token": token,
        "step": None if event == "run" else "first",
    }


class VerdictTest(unittest.TestCase):
    def test_each_problem(self):
        right = [line("run"), line("call"), line("result")]
        for journal, text in (
            ([*right, line("call", 4, "b"), line("result", 6)], None),
            ([*right, line("call", 6, "b")], "ran again"),
            ([*right, line("call", 5, "b")], "ran again"),
            ([*right, line("result", 4, "b")], "several results"),
            ([*right, line("run", id=2)], "enqueued 2 times"),
            ([], "enqueued 0 times"),
            ([line("run"), line("call", token="b"), line("result", token="b")], "returned"),
        ):
            with self.subTest(text):
                found = problems(journal, RESULTS)
                self.assertEqual(bool(found), bool(text), found)
                if text:
                    self.assertIn(text, found[0])
