"""demo.py with a secret over its bad network, whose delay is 1 s; `.ci/measure` calls it.

python3 -m unittest tests.tools.long_delayed_demo
"""

import unittest

from tests.support.secretfiles import secret_file
from tools import demo
from tools.network.emulatednetwork import unavailable


@unittest.skipIf(unavailable(), f"no emulated network: {unavailable()}")
class DelayedDemoTest(unittest.TestCase):
    def test_every_step_holds(self):
        self.assertEqual(demo.main(["--netem", "--secret", secret_file()]), 0)


if __name__ == "__main__":
    unittest.main()
