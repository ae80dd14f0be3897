"""The built-in classes of dictionaries. A caller may pass a frozendict wherever a dict works."""

import builtins
from typing import Any


class _NoFrozenDict:
    """Stands for frozendict on Python 3.14, which lacks it. No value has this class."""


FrozenDict: Any = getattr(builtins, "frozendict", _NoFrozenDict)
# For isinstance. frozendict is not a subclass of dict.
DICTS = (dict, FrozenDict)
