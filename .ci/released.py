"""Check that this checkout still offers the interface in the user manual of the last release.

It compares the library's names, parameters and tuples, the commands with their options and
variables, the HTTP routes and the metrics. Additions are allowed. tests/cluster/upgrade checks the
behaviour. Needs Celery and Django.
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

from tests.support.releases import LAST_RELEASE, unpack
from tools.processes import ROOT

Parameters = list[tuple[str, str, bool]]  # name, kind, and whether it is required


def interface_of(root: str, release: str) -> dict[str, Any]:
    """Return the output of interface.py for the checkout in `root`, by that release's manual."""
    program = os.path.join(ROOT, ".ci", "interface.py")
    return json.loads(subprocess.check_output([sys.executable, program, release], cwd=root))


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
            unpack(LAST_RELEASE, folder, "README.md", "protocol.md")
        except unittest.SkipTest as missing:
            sys.exit(f"{missing}; use a clone with its whole history")
        old = interface_of(folder, folder)
        broken = breaks(old, interface_of(ROOT, folder))
    counts = ", ".join(f"{len(old[part])} {part}" for part in old)
    print(*broken, f"{LAST_RELEASE.commit}: {counts}; {len(broken)} broken", sep="\n")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
