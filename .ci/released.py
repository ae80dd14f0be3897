"""Check that this checkout still offers the interface of the newest release.

It compares the library's names, parameters and tuples, the options of all commands with their
abbreviations, and the HTTP routes. Additions are allowed. tests/upgrade checks the behaviour.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import unittest
from typing import Any

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from tests.upgrade.programs import RELEASES, unpack
from tools.processes import ROOT

Parameters = list[tuple[str, str, bool]]  # name, kind, and whether it is required


def interface_of(root: str) -> dict[str, Any]:
    """Return the output of interface.py for the checkout in that folder."""
    return json.loads(
        subprocess.check_output(
            [sys.executable, os.path.join(ROOT, ".ci", "interface.py")], cwd=root
        )
    )


def still_fits(old: Parameters, new: Parameters) -> bool:
    """Return whether every call that fitted the old parameters fits the new ones."""
    kinds = {name: kind for name, kind, _ in new}
    positional = [name for name in kinds if kinds[name].startswith("POSITIONAL")]
    for place, (name, kind, _) in enumerate(old):
        by_place = positional[place : place + 1] == [name] or (
            place >= len(positional) and "VAR_POSITIONAL" in kinds.values()
        )
        by_name = "KEYWORD" in kinds.get(name, "") or "VAR_KEYWORD" in kinds.values()
        if not {
            "POSITIONAL_ONLY": by_place,
            "POSITIONAL_OR_KEYWORD": by_place and by_name,
            "KEYWORD_ONLY": by_name,
        }.get(kind, kind in kinds.values()):
            return False
    needed = {name for name, _, is_required in old if is_required}
    return all(
        name in needed
        for name, kind, is_required in new
        if is_required and not kind.startswith("VAR_")
    )


def breaks(old: dict[str, Any], new: dict[str, Any]) -> list[str]:
    """Return a line for each part of the old interface that the new one lacks."""
    gone = [f"{each} is gone" for part in old for each in sorted(set(old[part]) - set(new[part]))]
    return gone + [
        f"{name} has other parameters"
        for name, before in old["names"].items()
        if not still_fits(before, new["names"].get(name, before))
    ]


def main() -> int:
    """Return 1 if anything is broken."""
    argparse.ArgumentParser(description=__doc__).parse_args()
    with tempfile.TemporaryDirectory() as folder:
        try:
            unpack(RELEASES[-1], folder)
        except unittest.SkipTest as missing:
            sys.exit(f"{missing}; use a clone with its whole history")
        old = interface_of(folder)
    broken = breaks(old, interface_of(ROOT))
    counts = ", ".join(f"{len(old[part])} {part}" for part in old)
    print(*broken, f"{RELEASES[-1].commit}: {counts}; {len(broken)} broken", sep="\n")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
