"""zatt's interface. records/: what its unmodified client and a node of it said and kept.

In wire.json each exchange has the bytes of a request and of the answer of zatt itself.
"""

import json
import os
from typing import Any

from tests import folder_loader

load_tests = folder_loader(__name__)

RECORDS = os.path.join(os.path.dirname(__file__), "records")
PERSIST = os.path.join(RECORDS, "persist")


def recorded(name: str) -> Any:
    """One of the JSON files."""
    with open(os.path.join(RECORDS, name), encoding="utf-8") as file:
        return json.load(file)
