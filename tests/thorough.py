"""How long random and exhaustive tests go on: briefly in the suite, and long where this is run.

`python3 -m tests.thorough` runs the modules that ask here; its arguments are those of unittest.
"""

import os
import re
import sys
import unittest
from pathlib import Path

_VARIABLE = "RAFTNET_THOROUGH_TESTS"


def runs(in_suite: int, thorough: int) -> int:
    """How many seeds, steps or rounds."""
    return thorough if _VARIABLE in os.environ else in_suite


# Of a test or a class that takes seconds: the suite skips it, and must end within four minutes.
only_thorough = unittest.skipUnless(_VARIABLE in os.environ, "python3 -m tests.thorough runs it")


def _modules() -> list[str]:
    """Those that ask."""
    tests = Path(__file__).parent
    return [".".join(path.relative_to(tests.parent).with_suffix("").parts)
            for path in sorted(tests.rglob("test_*.py"))
            if re.search(r"^from tests\.thorough import", path.read_text("utf-8"), re.MULTILINE)]


if __name__ == "__main__":
    os.environ[_VARIABLE] = "1"
    unittest.main(module=None, argv=[*sys.argv, *_modules()])
