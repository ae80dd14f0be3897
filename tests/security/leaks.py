"""The search for tokens and secrets in files, and in the arguments of running processes."""

import base64
import contextlib
import os
from pathlib import Path

from raftnet.security.credentials import read_url
from raftnet.security.secret import read_secret
from tests.support.load import LoadThread

_SAMPLE_S = 0.005
_PART_BYTES = 8  # a log may shorten a value, so each part of this length counts


class Needles:
    """The byte strings that must not appear, each with the name of its token or secret."""

    def __init__(self):
        self._names: dict[bytes, str] = {}

    def add_url(self, url):
        """Add the token of a URL."""
        self._add_token(read_url(url)[1].token)

    def add_secret(self, path):
        """Add the key of a secret file, and root's token."""
        secret = read_secret(path)
        self._add("the secret", secret.key)
        self._names[base64.b64encode(secret.key)[:16]] = "the secret"
        self._add_token(secret.credential().token)

    def _add_token(self, token):
        self._add(f"the token {token.partition('.')[0]}", bytes.fromhex(token[-32:]))

    def _add(self, name, value):
        for start in range(0, len(value), _PART_BYTES):
            part = value[start : start + _PART_BYTES]
            for form in (
                part,
                part.hex().encode(),
                part.hex().upper().encode(),
                repr(part)[2:-1].encode(),
            ):
                self._names[form] = name

    def found_in(self, data):
        """Return the names of the tokens and secrets in these bytes."""
        return {name for needle, name in self._names.items() if needle in data}

    def found_under(self, folder):
        """Return those names for each file that has any, by its path relative to the folder."""
        found = {
            str(path.relative_to(folder)): self.found_in(path.read_bytes())
            for path in Path(folder).rglob("*")
            if path.is_file()
        }
        return {path: names for path, names in found.items() if names}


class ArgumentSampler(LoadThread):
    """A thread that collects the command lines of the processes that this process's children have
    started. The arguments of the children, and of a shell's commands, are the test's choice."""

    def __init__(self):
        super().__init__("argument sampler")
        self.seen: set[bytes] = set()

    @staticmethod
    def is_possible():
        """Return whether /proc lists the children of a process."""
        return os.path.exists("/proc/thread-self/children")

    def work(self):
        while not self._stop_event.wait(_SAMPLE_S):
            for child in _children(os.getpid()):
                self._sample_below(child)

    def has_seen(self, word):
        """Return whether a command line contained this word."""
        return any(word.encode() in line for line in self.seen.copy())

    def _sample_below(self, parent):
        for child in _children(parent):
            inherited, own = _read(parent, "cmdline"), _read(child, "cmdline")
            # Between fork and exec, a child has the arguments of its parent.
            if inherited and own != inherited and not inherited.startswith(b"/bin/sh\0-c\0"):
                self.seen.add(own)
            self._sample_below(child)


# These two run thousands of times a second, and glob and pathlib would double their cost.
def _children(pid):
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the process has ended
        return [
            int(word)
            for task in os.listdir(f"/proc/{pid}/task")
            for word in _read(pid, f"task/{task}/children").split()
        ]
    return []


def _read(pid, name):
    with (
        contextlib.suppress(FileNotFoundError, ProcessLookupError),
        open(f"/proc/{pid}/{name}", "rb", buffering=0) as file,
    ):
        return file.read()
    return b""
