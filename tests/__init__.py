"""The tests; README.md says what is where.

Where Python is told to keep no bytecode, each of the hundreds of processes that they start would
compile the program anew. So theirs is kept in a temporary directory, as long as the tests run.

In the background of a script SIGINT is ignored, and would be by every process that they start and
interrupt. So it is not here.

A developer's own cluster and credential in the environment must not reach the tests.

Some tests open hundreds of connections, so macOS's limit of 256 descriptors is raised to Linux's.
"""

import contextlib
import os
import signal
import sys
import tempfile

if sys.dont_write_bytecode and "PYTHONPYCACHEPREFIX" not in os.environ:
    # A child of a node that was killed may still write there.
    _bytecode = tempfile.TemporaryDirectory(prefix="raftnet-bytecode-", ignore_cleanup_errors=True)
    os.environ["PYTHONPYCACHEPREFIX"] = _bytecode.name
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    # Forks and multiprocessing's processes inherit these settings, not the environment's.
    sys.pycache_prefix, sys.dont_write_bytecode = _bytecode.name, False

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

if not os.environ.get("RAFTNET_TESTS_ENVIRONMENT"):     # a test may set them for its processes
    for _name in ("RAFTNET_SERVERS", "RAFTNET_URL", "RAFTNET_SECRET_FILE"):
        os.environ.pop(_name, None)
    os.environ["RAFTNET_TESTS_ENVIRONMENT"] = "cleared"

with contextlib.suppress(ImportError, ValueError):      # Windows; the hard limit is lower
    import resource
    _soft, _hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if 0 <= _soft < 1024:
        resource.setrlimit(resource.RLIMIT_NOFILE, (1024, _hard))


def folder_loader(package):
    """Return the `load_tests` of a package. Without one, unittest finds no tests in its files."""
    def load_tests(loader, _, pattern):
        from tests.support import selection  # not for the programs among the tests
        return selection.load(package, loader, pattern)
    return load_tests


load_tests = folder_loader(__name__)
