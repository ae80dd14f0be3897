"""A guard for tests of `app.testing()`, which must not leave the process."""

import contextlib
import socket
import subprocess
from unittest import mock


class LeftTheProcess(BaseException):
    """No Exception, so that no retry loop catches it."""


@contextlib.contextmanager
def no_connections():
    """Raise LeftTheProcess in place of each connection and each new process."""
    with (
        mock.patch.object(socket.socket, "connect", side_effect=LeftTheProcess) as connect,
        mock.patch.object(subprocess, "Popen", side_effect=LeftTheProcess) as start,
    ):
        yield
    connect.assert_not_called()  # another thread may have got the exception
    start.assert_not_called()
