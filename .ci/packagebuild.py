"""Builds the package: setuptools, which leaves nothing behind here.

What stays in build/ would get into the next wheel, also files that are not in the source any more.
"""

import contextlib
import os
import shutil
from collections.abc import Iterator

from setuptools import build_meta  # type: ignore
from setuptools.build_meta import (  # type: ignore
    build_editable,
    get_requires_for_build_editable,
    get_requires_for_build_sdist,
    get_requires_for_build_wheel,
    prepare_metadata_for_build_editable,
)

__all__ = ["build_editable", "build_sdist", "build_wheel", "get_requires_for_build_editable",
           "get_requires_for_build_sdist", "get_requires_for_build_wheel",
           "prepare_metadata_for_build_editable", "prepare_metadata_for_build_wheel"]

_Settings = dict[str, str | list[str]] | None
_FILES = "include protocol.md\ninclude .ci/packagebuild.py\n"     # of a source archive


@contextlib.contextmanager
def _clean() -> Iterator[None]:
    _remove()
    try:
        yield
    finally:
        _remove()


def _remove() -> None:
    for name in os.listdir("build") if os.path.isdir("build") else ():
        if name == "lib" or name.startswith("bdist."):
            shutil.rmtree(os.path.join("build", name))
    with contextlib.suppress(OSError):      # it is not there, or holds something else
        os.rmdir("build")
    shutil.rmtree("raftnet.egg-info", ignore_errors=True)


def build_wheel(wheel_directory: str, config_settings: _Settings = None,
                metadata_directory: str | None = None) -> str:
    """As PEP 517 says, like all here."""
    with _clean():
        return build_meta.build_wheel(wheel_directory, config_settings, metadata_directory)


def prepare_metadata_for_build_wheel(metadata_directory: str,
                                     config_settings: _Settings = None) -> str:
    """The wheel's metadata alone."""
    with _clean():
        return build_meta.prepare_metadata_for_build_wheel(metadata_directory, config_settings)


def build_sdist(sdist_directory: str, config_settings: _Settings = None) -> str:
    """A source archive, from which a wheel can be built too."""
    with _clean():
        with open("MANIFEST.in", "x", encoding="utf-8") as file:
            file.write(_FILES)
        try:
            return build_meta.build_sdist(sdist_directory, config_settings)
        finally:
            os.remove("MANIFEST.in")
