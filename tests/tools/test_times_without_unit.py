"""A time without a unit means different times to versions of tc: it is refused wherever a profile
is given; 0 needs none."""

import contextlib
import io
import unittest
from unittest import mock

from raftnet.errors import MalformedError
from tools import bench, demo, netem, simulate
from tools.benchmarks.loads.benchdelay import parse_delays
from tools.network.linkprofile import LinkProfile
from tools.simulation.network import NetworkProfile

REFUSED = ["delay 100", "latency 1.5", "delay 100ms 10", "delay 100ms 10 25%", "loss 1% delay 7"]
TAKEN = {
    "delay 0": LinkProfile(),
    "delay 0 0 5%": LinkProfile(delay_correlation=0.05),
    "delay 0.0 20ms": LinkProfile(jitter_s=0.02),
    "delay 100ms 0": LinkProfile(delay_s=0.1),
    "delay 10ms 2ms 25": LinkProfile(0.01, 0.002, 0.25),
}


class WithoutUnit(unittest.TestCase):
    def test_profiles(self):
        for text in REFUSED:
            with (
                self.subTest(text),
                self.assertRaisesRegex(
                    MalformedError, r"\A(delay|latency): '[\d.]+' has no unit, .* write [\d.]+ms"
                ),
            ):
                LinkProfile.parse(text)
        for text, profile in TAKEN.items():
            with self.subTest(text):
                self.assertEqual(LinkProfile.parse(text), profile)

    def test_the_simulator(self):
        self.assertEqual(NetworkProfile.parse("delay 0 20ms"), NetworkProfile(0, 20))
        with self.assertRaisesRegex(MalformedError, "expected a time such as 100ms or 1s"):
            NetworkProfile.parse("delay 20")

    def test_delays_of_a_measurement(self):
        self.assertEqual(parse_delays("1ms,20ms"), [0.001, 0.02])
        with self.assertRaisesRegex(MalformedError, "'20' has no unit"):
            parse_delays("1ms,20")

    def test_every_tool_refuses_in_one_line(self):
        for tool, words in (
            (netem, ["--profile", "delay 100", "--", "true"]),
            (netem, ["--tc", "lo", "--profile", "delay 100", "--", "true"]),
            (netem, ["--tc", "lo", "--profile", "delay 1ms slot 5", "--", "true"]),
            (demo, ["--netem", "delay 100"]),
            (bench, ["--local", "3", "--delay", "100"]),
            (simulate, ["--seed", "1", "--profile", "delay 100"]),
        ):
            said = io.StringIO()
            with (
                self.subTest(tool.__name__, words=words),
                contextlib.redirect_stderr(said),
                mock.patch("subprocess.run", side_effect=AssertionError("something was run")),
                mock.patch("sys.argv", ["tool.py", *words]),
                self.assertRaises(SystemExit) as end,
            ):
                tool.main(*([words] if tool in (netem, demo) else []))
            self.assertEqual(end.exception.code, 2)
            self.assertRegex(
                said.getvalue().splitlines()[-1], "has no unit|expected a time such as"
            )


if __name__ == "__main__":
    unittest.main()
