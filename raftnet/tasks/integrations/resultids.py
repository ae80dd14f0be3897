"""The id of a Django task's result: `QUEUE~TOKEN:ID`.

ID is the id of the job's message. TOKEN is random, so that nobody can guess the id of another's
result. It is stored in the task's record. The records and ids of version 0.4.0 have no token.
"""

import re
import secrets
from collections.abc import Collection
from typing import NamedTuple

from raftnet.tasks.delivery.conditional import digest

_LENGTH_MAX = 63  # Django promises that an id is shorter than 64 characters
_TOKEN_BYTES = 12  # 16 characters
# Any number of 19 digits fits into a message's 64-bit id.
_FORM = re.compile(r"(.{1,255}?)(?:~([A-Za-z0-9_-]{16}))?:([0-9]{1,19})", re.DOTALL)


class ResultId(NamedTuple):
    queue: str
    job_id: int
    token: str | None

    def text(self, known_queues: Collection[str]) -> str:
        """Return the id. If it would be too long, a digest stands for a known queue's name."""
        if self.token is None:
            return f"{self.queue}:{self.job_id}"
        ending = f"~{self.token}:{self.job_id}"
        if len(self.queue + ending) > _LENGTH_MAX and self.queue in known_queues:
            return digest(self.queue) + ending
        return self.queue + ending

    def has_token(self, token: str | None) -> bool:
        return secrets.compare_digest(self.token or "", token or "")


def new_token() -> str:
    return secrets.token_urlsafe(_TOKEN_BYTES)


def parse(text: str, known_queues: Collection[str]) -> ResultId:
    """Reverse `ResultId.text`. Raises LookupError if the text is not an id."""
    match = _FORM.fullmatch(text)
    if not match:
        raise LookupError("it is no id of this backend")
    queue, token, job_id = match.groups()
    if queue not in known_queues:
        queue = next((name for name in known_queues if digest(name) == queue), queue)
    return ResultId(queue, int(job_id), token)
