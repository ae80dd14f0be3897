"""`.ci/released.py` tells a break of the interface from an addition."""

import argparse
import runpy
import unittest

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

    def test_names_options_and_abbreviations_that_are_gone(self):
        self.assertEqual(breaks(function=None), ["f is gone"])
        self.assertIn("tool --sent is gone", breaks(options=()))
        self.assertEqual(breaks(options=("--sent", "--size")), ["tool --s for --sent is gone"])


if __name__ == "__main__":
    unittest.main()
