"""TaggedSignature: converts the arguments and the result of a task of `App(typed=False)`."""

import functools
from collections import abc
from typing import Any

from raftnet.tasks.serialization import tagged
from raftnet.tasks.serialization.conversion import Mode
from raftnet.tasks.serialization.notes import Note
from raftnet.tasks.serialization.signatures import Arguments, Signature
from raftnet.tasks.serialization.values import READING, WRITING


class TaggedSignature(Signature):
    """Ignores the function's annotations, and sends each value with its class (`tagged.py`). A call
    must still fit the function's parameters."""

    is_typed = False

    def __init__(self, function: abc.Callable[..., Any], name: str):
        super().__init__(function, name)
        self._check_call = functools.lru_cache(maxsize=256)(self._raise_unless_call_fits)

    def encode_arguments(
        self, args: abc.Sequence[Any], kwargs: abc.Mapping[str, Any], notes: Note | None = None
    ) -> Arguments:
        self._check_call(WRITING, len(args), *kwargs)
        return self._convert_each(functools.partial(tagged.encode, note=notes), args, kwargs)

    def decode_arguments(
        self, args: list[Any], kwargs: dict[str, Any], notes: Note | None = None
    ) -> Arguments:
        self._check_call(READING, len(args), *kwargs)
        return self._convert_each(tagged.decode, args, kwargs)

    def encode_result(self, value: Any, note: Note | None = None) -> Any:
        return tagged.encode(value, f"the result of {self.name}")

    def decode_result(self, data: Any) -> Any:
        return tagged.decode(data, f"the result of {self.name}")

    def unresolved(self) -> list[str]:
        return []

    def _raise_unless_call_fits(self, mode: Mode, arg_count: int, *keywords: str) -> None:
        self._matchings(self._python_signature(), mode, arg_count, keywords)
