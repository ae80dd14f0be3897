"""A Python program on this machine, with what Python lacks on Windows taken away, after its
documentation:

    python3 tests/environments/platforms/windows.py PROGRAM ARGUMENT...

Modules and names are missing, select() takes sockets only, a file that is open can be neither
removed nor replaced, and a directory cannot be opened. Where os.open() is not told that a file is
binary, line ends would change on their way: that fails here.
"""

import errno
import os
import runpy
import select
import shutil
import signal
import socket
import stat
import subprocess
import sys
import time

KEPT = (shutil, subprocess)  # imported before: they have other means there
MODULES = (
    "fcntl",
    "resource",
    "termios",
    "tty",
    "pty",
    "readline",
    "pwd",
    "grp",
    "syslog",
    "posix",
    "curses",
)
NAMES = {
    os: """fork forkpty register_at_fork getuid geteuid getgid getegid getpgid getpgrp getsid setsid
        killpg chown fchown lchown fchmod fchdir pread pwrite preadv pwritev fdatasync sync mkfifo
        mknod openpty pipe2 posix_fadvise posix_fallocate posix_spawn posix_spawnp sendfile
        set_blocking get_blocking uname nice getloadavg sched_getaffinity sched_yield statvfs
        fstatvfs sysconf wait wait3 wait4 waitid WNOHANG ttyname lockf eventfd memfd_create
        getrandom O_CLOEXEC O_NONBLOCK O_DIRECTORY O_NOFOLLOW O_SYNC O_DSYNC O_NOCTTY O_TMPFILE""",
    select: "poll epoll kqueue PIPE_BUF",
    signal: """SIGALRM SIGHUP SIGPIPE SIGKILL SIGQUIT SIGUSR1 SIGUSR2 SIGCHLD SIGCONT SIGSTOP
        SIGTSTP SIGTTIN SIGTTOU SIGWINCH setitimer getitimer alarm pause pthread_sigmask
        pthread_kill siginterrupt sigwait sigpending""",
    socket: """MSG_DONTWAIT MSG_NOSIGNAL AF_UNIX SO_REUSEPORT TCP_USER_TIMEOUT TCP_NOTSENT_LOWAT
        TCP_QUICKACK TCP_CORK TCP_INFO SCM_RIGHTS CMSG_LEN""",
    time: "clock_gettime clock_gettime_ns clock_settime CLOCK_BOOTTIME CLOCK_MONOTONIC tzset",
}
BINARY = 0x8000  # O_BINARY


class _Missing:
    """Hides an inherited attribute, on the class as well as on its instances."""

    def __get__(self, *_):
        raise AttributeError


def _is_open(path: str) -> bool:
    """In this process or in another one that this user may look at."""
    try:
        wanted = os.stat(path)
    except FileNotFoundError:
        return False
    for process in filter(str.isdigit, os.listdir("/proc")):
        try:
            for handle in os.listdir(f"/proc/{process}/fd"):
                if os.path.samestat(os.stat(f"/proc/{process}/fd/{handle}"), wanted):
                    return True
        except OSError:
            continue  # it has ended, or closed that one
    return False


def _keep_open_files() -> None:
    unlink, replace = os.unlink, os.replace

    def refuse_open(*paths: str) -> None:
        for path in paths:
            if _is_open(path):
                raise PermissionError(
                    errno.EACCES,
                    "the process cannot access the file because it "
                    "is being used by another process",
                    path,
                )

    def remove(path: str) -> None:
        refuse_open(path)
        unlink(path)

    def move_over(old: str, new: str) -> None:
        refuse_open(old, new)
        replace(old, new)

    def move(old: str, new: str) -> None:
        if os.path.lexists(new):
            raise FileExistsError(errno.EEXIST, "it exists", new)
        move_over(old, new)

    os.unlink = os.remove = remove
    os.replace, os.rename = move_over, move


def _open_binary_files_only() -> None:
    open_ = os.open

    def open_file(path: str, flags: int, mode: int = 0o777) -> int:
        if os.path.isdir(path):
            raise PermissionError(errno.EACCES, "Permission denied", path)
        assert flags & BINARY, f"{path} is opened as text"
        return open_(path, flags & ~BINARY, mode)

    os.open, os.O_BINARY = open_file, BINARY


def _select_sockets_only() -> None:
    select_ = select.select

    def select_sockets(readers, writers, others, timeout=None):
        files = [*readers, *writers, *others]
        if not files:
            raise OSError(errno.EINVAL, "an invalid argument was supplied")
        for file in files:
            descriptor = file if isinstance(file, int) else file.fileno()
            if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
                raise OSError(
                    errno.ENOTSOCK, "an operation was attempted on something that is not a socket"
                )
        return select_(readers, writers, others, timeout)

    # A class may have it as an attribute, and must not get itself as an argument.
    select.select = staticmethod(select_sockets)


def _socketpair() -> tuple[socket.socket, socket.socket]:
    """Over loopback, as Python makes one where the system has none."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        ours = socket.create_connection(listener.getsockname())
        return ours, listener.accept()[0]


def become_windows() -> None:
    """From now on, for whatever is imported next."""
    del sys.modules["selectors"]  # of subprocess; it looks for poll() when it is imported
    for name in MODULES:
        sys.modules[name] = None  # importing it is a ModuleNotFoundError
    for module, names in NAMES.items():
        for name in names.split():
            if hasattr(module, name):
                delattr(module, name)
    for name in ("sendmsg", "recvmsg", "recvmsg_into"):
        setattr(socket.socket, name, _Missing())
    socket.socketpair = _socketpair
    os.linesep = "\r\n"
    _keep_open_files()
    _open_binary_files_only()
    _select_sockets_only()


if __name__ == "__main__":
    become_windows()
    sys.path[0] = os.path.abspath(f"{__file__}/../../../..")  # the checkout
    del sys.argv[0]
    runpy.run_path(sys.argv[0], run_name="__main__")
