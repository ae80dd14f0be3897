"""Builds the package with setuptools, and leaves nothing behind in the checkout.

A wheel is built from a copy, whose manual also has README.md and protocol.md. The source archive
has the whole project.
"""

import contextlib
import functools
import os
import posixpath
import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from setuptools import build_meta  # type: ignore
from setuptools.build_meta import (  # type: ignore
    build_editable,
    get_requires_for_build_editable,
    get_requires_for_build_sdist,
    get_requires_for_build_wheel,
    prepare_metadata_for_build_editable,
)

__all__ = [
    "build_editable",
    "build_sdist",
    "build_wheel",
    "get_requires_for_build_editable",
    "get_requires_for_build_sdist",
    "get_requires_for_build_wheel",
    "prepare_metadata_for_build_editable",
    "prepare_metadata_for_build_wheel",
]

_Settings = dict[str, str | list[str]] | None
_MANIFEST = """\
include protocol.md node.py mqclient.py
include .biome.grit .biome.jsonc .dockerignore .git-blame-ignore-revs .gitignore
include .mypy.ini .ruff.toml
exclude MANIFEST.in
graft .ci
graft .github
graft tests
graft tools
global-exclude *.pyc *.secret *.env *.backup
prune **/raftnet-data
"""
_MOVED = {name: f"raftnet/docs/{name}" for name in ("README.md", "protocol.md")}  # in a wheel
_LINK = re.compile(r"\[([^][]+)\]\(([\w./-]+)(#[\w-]+)?\)")


@contextlib.contextmanager
def _clean() -> Iterator[None]:
    """Remove setuptools' list of files, which would keep files that are no longer wanted."""
    shutil.rmtree("raftnet.egg-info", ignore_errors=True)
    try:
        yield
    finally:
        shutil.rmtree("raftnet.egg-info", ignore_errors=True)


def _installed_link(page: str, link: re.Match[str]) -> str:
    """Return a link of that page for the wheel. If the wheel lacks its target, only name it."""
    text, path, anchor = link.groups("")
    target = posixpath.normpath(posixpath.join(posixpath.dirname(page), path))
    target = _MOVED.get(target, target)
    if not target.startswith("raftnet/"):
        return f"{text} (`{target}` in the source archive)"
    folder = posixpath.dirname(_MOVED.get(page, page))
    return f"[{text}]({posixpath.relpath(f'/{target}', f'/{folder}')}{anchor})"


def build_wheel(
    wheel_directory: str, config_settings: _Settings = None, metadata_directory: str | None = None
) -> str:
    """As PEP 517 says, like all here."""
    wheel_directory = os.path.abspath(wheel_directory)
    metadata_directory = metadata_directory and os.path.abspath(metadata_directory)
    with _clean(), tempfile.TemporaryDirectory() as copy:
        shutil.copytree(
            "raftnet", Path(copy, "raftnet"), ignore=shutil.ignore_patterns("__pycache__")
        )
        for name in ("pyproject.toml", "README.md"):
            shutil.copy(name, copy)
        for page in (*_MOVED, *(path.as_posix() for path in Path("raftnet").rglob("*.md"))):
            Path(copy, _MOVED.get(page, page)).write_text(
                _LINK.sub(functools.partial(_installed_link, page), Path(page).read_text("utf-8")),
                "utf-8",
            )
        with contextlib.chdir(copy):
            return build_meta.build_wheel(wheel_directory, config_settings, metadata_directory)


def prepare_metadata_for_build_wheel(
    metadata_directory: str, config_settings: _Settings = None
) -> str:
    """The wheel's metadata alone."""
    with _clean():
        return build_meta.prepare_metadata_for_build_wheel(metadata_directory, config_settings)


def build_sdist(sdist_directory: str, config_settings: _Settings = None) -> str:
    """A source archive, from which a wheel can be built too."""
    with _clean():
        with open("MANIFEST.in", "x", encoding="utf-8") as file:
            file.write(_MANIFEST)
        try:
            return build_meta.build_sdist(sdist_directory, config_settings)
        finally:
            os.remove("MANIFEST.in")
