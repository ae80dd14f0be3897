"""Secret files for tests. A test that asks for one is skipped if `openssl` is missing."""

import atexit
import functools
import os
import shutil
import tempfile
import unittest

from raftnet.security.generating import create_secret
from raftnet.security.secret import read_secret


def secret_file(name="cluster"):
    """Return the path of a secret file. Each name is another secret. Do not change the file."""
    return _make(name)


@functools.cache
def _make(name):
    if shutil.which("openssl") is None:
        raise unittest.SkipTest("the program openssl is missing")
    folder, maker = tempfile.mkdtemp(prefix="raftnet-secret-"), os.getpid()
    atexit.register(lambda: os.getpid() == maker and shutil.rmtree(folder, ignore_errors=True))
    path = os.path.join(folder, f"{name}.secret")
    create_secret(path)
    return path


def secret(name="cluster"):
    """Return the Secret in that file."""
    return read_secret(secret_file(name))
