"""Finds the checkout's own files, for tests that scan them."""

from pathlib import Path

from tools.processes import ROOT


def files(*patterns: str) -> list[Path]:
    """Return the files that match glob patterns such as "raftnet/**/*.py". Each pattern must match
    one, because a test that scans no file would pass."""
    found: list[Path] = []
    for pattern in patterns:
        matches = sorted(Path(ROOT).glob(pattern))
        assert matches, f"no file in {ROOT} matches {pattern}"
        found += matches
    return found


def paths(*patterns: str) -> list[str]:
    """Like `files`, but return paths from the root, such as "raftnet/errors.py"."""
    return [file.relative_to(ROOT).as_posix() for file in files(*patterns)]
