#!/usr/bin/env python3
"""Bring the manual's generated reference up to date with the source code."""

import argparse
import os
import sys

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from tools.lookup import pages

_DESCRIPTION = """\
Write the options, signatures, routes, metrics, limits and reserved keys into
the pages in raftnet/docs/reference, and print the path of each changed page.
Only the text between the markers of a page is replaced.
"""
_EPILOG = """\
example:
  python3 tools/reference.py
"""


def main() -> None:
    """Rewrite the pages that are not current."""
    argparse.ArgumentParser(
        description=_DESCRIPTION,
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    ).parse_args()
    for page in pages.PAGES:
        path = pages.path_of(page)
        text = path.read_text("utf-8")
        current = pages.current_text(page, text)
        if current != text:
            path.write_text(current, "utf-8")
            print(path)


if __name__ == "__main__":
    main()
