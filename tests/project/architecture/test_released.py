"""`.ci/released.py` tells a break of the interface from an addition."""

import argparse
import contextlib
import runpy
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from tools.processes import ROOT

INTERFACE, RELEASED = (
    runpy.run_path(f"{ROOT}/.ci/{name}.py") for name in ("interface", "released")
)


def interface(function=lambda a, b=1, *, c=2: None, options=("--sent",)):
    parser = argparse.ArgumentParser()
    for option in options:
        parser.add_argument(option)
    return {
        "names": {"f": INTERFACE["parameters"](function)} if function else {},
        "options": list(INTERFACE["options"](parser, "tool")),
    }


def breaks(**changes):
    return RELEASED["breaks"](interface(), interface(**changes))


class BreaksTest(unittest.TestCase):
    def test_additions_are_allowed(self):
        for function in (lambda a=0, b=1, d=3, c=2: None, lambda *args, **kwargs: None):
            self.assertEqual(breaks(function=function, options=("--sent", "--other")), [])

    def test_changed_parameters(self):
        for function in (
            lambda b=1, a=0, *, c=2: None,
            lambda a, b, *, c=2: None,
            lambda a, *, b=1, c=2: None,
            lambda a, /, b=1, *, c=2: None,
            lambda a, b=1: None,
            lambda a, b=1, *, c=2, d: None,
        ):
            self.assertEqual(breaks(function=function), ["f has other parameters"])

    def test_names_and_options_that_are_gone(self):
        self.assertEqual(breaks(function=None), ["f is gone"])
        self.assertEqual(breaks(options=()), ["tool --sent is gone"])

    def test_abbreviations_are_not_promised(self):
        self.assertEqual(breaks(options=("--sent", "--size")), [])


class ManualTest(unittest.TestCase):
    def documented(self, pages):
        release = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name, text in ({"README.md": "", "protocol.md": ""} | pages).items():
            (release / name).parent.mkdir(parents=True, exist_ok=True)
            (release / name).write_text(text)
        with mock.patch.dict(INTERFACE["documented_things"].__globals__, NAMED_IN_TEXT=()):
            return [name for name, _ in INTERFACE["documented_things"](release)]

    def test_only_the_user_manual_makes_a_name_public(self):
        names = self.documented(
            {
                "raftnet/docs/reference/python.md": "- `Queue.enqueue(message)`<br>\n",
                "raftnet/docs/tasks/workflows.md": "from raftnet.tasks import sleep, step\n",
                "raftnet/docs/internals/design.md": "from raftnet.config import Config\n",
            }
        )
        self.assertEqual(
            names,
            [
                "raftnet.Queue.enqueue",
                "raftnet.AsyncQueue.enqueue",
                "raftnet.tasks.sleep",
                "raftnet.tasks.step",
            ],
        )

    def test_the_tables_of_the_reference_are_read(self):
        with contextlib.chdir(ROOT):
            self.assertIn("POST /queues/QUEUE lines", INTERFACE["routes"]())
            self.assertIn("raftnet_queue_paused (gauge)", INTERFACE["metrics"]())
            self.assertIn("raftnet_queue_messages leased", INTERFACE["metrics"]())


if __name__ == "__main__":
    unittest.main()
