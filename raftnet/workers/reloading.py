"""Finds the source files of a pool's workers, and notices when they change (`work --reload`).

A worker reports each file before it reads the file. So the pool also learns of a module that fails
to import or that a job imports late, and misses no edit during a start. A worker also reports the
folders in which its app discovers modules.

The *version* of a path is a value that changes when the file is edited, or when the folder gains or
loses a module.
"""

import contextlib
import os
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

from raftnet.workers import searchedfolders
from raftnet.workers.channel import Channel, Imported
from raftnet.workers.usercode import is_user_code

POLL_S = 0.25  # how often the pool looks for changes


def report_imports(channel: Channel) -> None:
    """From now on, report the user's modules that this process imports to the pool.

    These modules are also always compiled from their source. A .pyc file records its source's time
    in whole seconds, so after two quick edits Python could load the older code from it.
    """
    original_get_code = SourceFileLoader.get_code

    def report(path: str) -> None:
        if is_user_code(path):
            with contextlib.suppress(OSError):  # the socket is closed when atexit functions run
                channel.send(Imported(str(Path(path).absolute()), _version_of(path)))

    def get_code(self: SourceFileLoader, name: str) -> CodeType | None:
        if not is_user_code(self.path):
            return original_get_code(self, name)
        report(self.path)
        return self.source_to_code(self.get_data(self.path), self.path)

    SourceFileLoader.get_code = get_code  # type: ignore[method-assign, assignment]
    searchedfolders.listeners.append(report)


class Sources(dict[str, object]):
    """The version of each file and folder that the workers have reported, by its path."""

    def changed(self) -> str:
        """Return a path whose version has changed, or "" if there is none."""
        for path, version in self.items():
            if _version_of(path) != version:
                return path
        return ""

    def refresh(self) -> None:
        """Prepare a restart: record the current versions of the files, and forget the folders.

        The files stay watched, because the new workers may fail before they report them.
        """
        files = {path: _version_of(path) for path in self if not os.path.isdir(path)}
        self.clear()
        self.update(files)

    def add_folders(self) -> None:
        """Also watch the folder of each path, because a new module may repair a failed import."""
        folders = [os.path.dirname(path) for path in self]
        self.update({folder: _version_of(folder) for folder in folders})


def _version_of(path: str) -> object:
    """Return a folder's set of modules, a file's times and size, or None if it cannot be read."""
    try:
        if os.path.isdir(path):
            folder = Path(path).absolute()
            modules = folder.glob("[!.]*.py")  # an editor's lock file starts with a dot
            packages = folder.glob("*/__init__.py")
            return {*modules, *packages}
        status = os.stat(path)
    except OSError:
        return None
    return status.st_mtime_ns, status.st_ctime_ns, status.st_size
