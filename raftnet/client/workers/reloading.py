"""Finds the source files of a pool's workers, and notices when they change.

A worker reports each file before it reads it. So the pool also learns of a module that fails to
import or that a job imports late, and misses no edit during a start. It also reports the folders in
which its app discovers modules.
"""

import contextlib
import os
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

from raftnet.client.workers import searchedfolders
from raftnet.client.workers.channel import Channel, Imported

POLL_S = 0.25
_INSTALLED = {"site-packages", "dist-packages"}
_FIXED = Path(os.__file__).parent, Path(__file__).parents[2]    # the standard library, and raftnet


def report_imports(channel: Channel) -> None:
    """Report the user's modules that this process imports, and compile them from their source. A
    .pyc file records only whole seconds, so it may be stale after two quick edits."""
    cached_code = SourceFileLoader.get_code

    def report(path: str) -> None:
        if _is_users(path):
            with contextlib.suppress(OSError):      # the socket is closed when atexit functions run
                channel.send(Imported(str(Path(path).absolute()), _version(path)))

    def get_code(self: SourceFileLoader, name: str) -> CodeType | None:
        if not _is_users(self.path):
            return cached_code(self, name)
        report(self.path)
        return self.source_to_code(self.get_data(self.path), self.path)

    SourceFileLoader.get_code = get_code        # type: ignore[method-assign, assignment]
    searchedfolders.listeners.append(report)


def _is_users(name: str) -> bool:
    path = Path(name).absolute()
    return _INSTALLED.isdisjoint(path.parts) and not any(map(path.is_relative_to, _FIXED))


class Sources(dict[str, object]):
    """The version of each file and folder that the workers have reported, by its path."""

    def changed(self) -> str:
        """Return a path whose version differs now, or ""."""
        return next((path for path, version in self.items() if _version(path) != version), "")

    def refresh(self) -> None:
        """Prepare a restart. The files stay watched, because the workers may not find them then."""
        files = {path: _version(path) for path in self if not os.path.isdir(path)}
        self.clear()
        self.update(files)

    def add_folders(self) -> None:
        """Also watch for new modules in the same folders, because an import may have missed one."""
        self.update({folder: _version(folder) for folder in map(os.path.dirname, self)})


def _version(path: str) -> object:
    try:
        if os.path.isdir(path):
            folder = Path(path).absolute()
            modules = folder.glob("[!.]*.py")       # an editor's lock file starts with a dot
            return {*modules, *folder.glob("*/__init__.py")}
        status = os.stat(path)
    except OSError:
        return None
    return status.st_mtime_ns, status.st_ctime_ns, status.st_size
