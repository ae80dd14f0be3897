"""The database libraries that a stopped job must not leave in a broken state."""

import sys
from types import FrameType

_PACKAGES = (
    "django.db",
    "sqlalchemy",
    "psycopg",
    "psycopg_pool",
    "psycopg2",
    "pg8000",
    "pymysql",
    "MySQLdb",
    "mysql.connector",
    "sqlite3",
)
_PREFIXES = tuple(f"{name}." for name in _PACKAGES)


def is_in_database_library(frame: FrameType) -> bool:
    """Return whether the frame runs code of one of the libraries, or of a module inside it."""
    module_name = frame.f_globals.get("__name__")
    return f"{module_name}.".startswith(_PREFIXES)


def has_database_library() -> bool:
    """Return whether one of the libraries is imported, so that a transaction may be open."""
    return any(name in sys.modules for name in _PACKAGES)
