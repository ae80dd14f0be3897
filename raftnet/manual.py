"""Where the manual is. Messages name a page by its absolute path, so that the user can open it from
any folder, whether raftnet is installed or runs from a checkout."""

import os

FOLDER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "docs")


def page_path(page: str) -> str:
    """Return the absolute path of a page such as "operating/backup.md"."""
    return os.path.join(FOLDER, *page.split("/"))
