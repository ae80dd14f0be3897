"""How long random and exhaustive tests go on: briefly in the suite, and long where this is run.

`python3 -m tests.thorough` runs the modules that ask here; its arguments are those of unittest.
`--only FOLDER...` and `--without FOLDER...` choose among the folders of tests/.
"""

import argparse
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
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    for option in ("--only", "--without"):
        parser.add_argument(option, nargs="+", default=[],
                            choices=sorted({name.split(".")[1] for name in _modules()}))
    chosen, others = parser.parse_known_args()
    unittest.main(module=None, argv=[sys.argv[0], *others, *(
        name for name in _modules() if (folder := name.split(".")[1]) not in chosen.without
        and (folder in chosen.only or not chosen.only))])
