"""For schemathesis, which is a client: its valid waits are short ones, or it would take hours, and
each request has a new key. Jobs go to a queue that accepts them."""

import contextlib
import itertools
import re
import uuid
from typing import Any
from urllib.parse import unquote

import schemathesis  # type: ignore[import-not-found]  # only where it runs

_LONGEST_S = 3600
_NAME_MAX = 255
_JOBS = "neither a topic nor a long name"
_KEY = "Idempotency-Key"
_KEY_NUMBERS = itertools.count(1)


@schemathesis.hook  # type: ignore[untyped-decorator]
def filter_query(_: Any, query: dict[str, Any] | None) -> bool:
    """Without those of which a part is not sent: they seem to be what they are not."""
    return all(value not in (None, [], {}) for value in (query or {}).values())


@schemathesis.hook  # type: ignore[untyped-decorator]
def before_call(_: Any, case: Any, __: Any) -> None:
    """Whatever is invalid stays as it is."""
    with contextlib.suppress(AttributeError, KeyError, TypeError, ValueError):
        if 0 < float(str(case.query["wait"])) <= _LONGEST_S:
            case.query["wait"] = "0.001"
    with contextlib.suppress(AttributeError, KeyError, TypeError):
        if "keep" in case.query and 0 < len(unquote(case.path_parameters["queue"])) <= _NAME_MAX:
            case.path_parameters["queue"] = _JOBS
    with contextlib.suppress(AttributeError, KeyError, TypeError):
        if re.fullmatch(r'"?[0-9A-Za-z]+"?', case.headers[_KEY]):
            case.headers[_KEY] = f'"{uuid.UUID(int=next(_KEY_NUMBERS))}"'
