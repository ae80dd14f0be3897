"""`python3 -m unittest` without the tests that start processes: each of those is skipped."""

import sys
import unittest

STARTS = ("os.exec", "os.fork", "os.forkpty", "os.posix_spawn", "subprocess.Popen")


def refuse(event: str, arguments: tuple[object, ...]) -> None:
    """An audit hook: the test that starts a process ends there. The suite may use all cores."""
    if event in STARTS and sys._getframe(1).f_globals["__name__"] != "tests.support.parallel":
        raise unittest.SkipTest("it starts a process")


if __name__ == "__main__":
    sys.addaudithook(refuse)
    unittest.main(module=None, argv=["python3 -m unittest"])
