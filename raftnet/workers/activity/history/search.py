"""Searching a queue's history of finished jobs, from the newest record to the oldest.

A *record* describes one finished job. A *batch* is one key with a header and many records, oldest
first, as compressed JSON. Its *offset* is the size of all earlier batches. The keys sort from the
newest batch to the oldest.

The nodes know nothing about the history, so the client reads all batches. It parses only those
whose header or text shows that they may have a match.
"""

import functools
import re
from collections.abc import Callable
from operator import attrgetter
from typing import NamedTuple

from raftnet.client.calls.operation import Steps
from raftnet.client.values.checks import to_bytes
from raftnet.errors import MalformedError
from raftnet.input.quoting import shown
from raftnet.input.searchtext import SearchText, as_bytes, passes
from raftnet.wire.reservedkeys import KEY_BYTES_MAX
from raftnet.workers.activity.history.batches import read_newest, read_page
from raftnet.workers.activity.history.records import (
    Batch,
    Header,
    Record,
    as_stored,
    decode_records,
    key_of,
    text_of,
)

_PAGE_BATCHES = 20  # in one request; the web process parses them without a pause
_CURSOR = re.compile(r"finished\.([0-9]{1,14})\.([0-9]{1,7})")


class Query(NamedTuple):
    """The conditions that a record must meet. An empty field is no condition.

    `id` is a job's id. `find` is a text to look for in the record's message, task and reason, by
    the rule of input/searchtext.py. `call_of` returns the call that is shown for a record.
    """

    id: int = 0
    find: str = ""
    task: str = ""
    group: str = ""
    call_of: Callable[[Record], str] = attrgetter("task")

    def header_allows(self, batch: Batch) -> bool:
        """Return False if the batch's header shows that no record matches."""
        header = batch.header
        if header is None:  # the batch is damaged, or has an unknown format
            return False
        return not self.id or header.lowest_id <= self.id <= header.highest_id

    def text_allows(self, text: bytes) -> bool:
        """Return False if a quick search in the JSON of a batch shows that no record matches. True
        only means that the batch must be parsed. `as_stored` encodes a value as in that JSON."""
        if self.id and b"[%d," % self.id not in text:  # a record is a list that begins with its id
            return False
        if self.task and as_stored(self.task) not in text:
            return False
        if not self.find:
            return True
        find = as_bytes(self.find)
        # A number must match as a whole, apart from leading zeros: 12 matches 012, but not 112 or
        # 123. Skip this test if the JSON has a \u escape, whose digits would seem part of a number.
        if find.isdigit() and b"\\u" not in text:
            # The expression means: the number, with no digit after it, and no digit from 1 to 9
            # before it. It begins with the number itself, which makes the search fast.
            return re.search(b"%b(?![0-9])(?<![1-9]%b)" % (find, find), text) is not None
        lowered = text.lower()
        # The batch's JSON has doubled the backslashes of a message's own JSON.
        return all(
            passes(tuple(part.replace(b"\\", b"\\\\") for part in sieve), lowered)
            for sieve in _search_text(self.find).sieves
        )

    def matches(self, record: Record) -> bool:
        """Return whether the record meets all conditions."""
        if self.id and record.id != self.id:
            return False
        if self.task and record.task != self.task:
            return False
        if self.group and record.group != self.group:
            return False
        if not self.find:
            return True
        message, task, reason = map(as_bytes, (record.message, record.task, record.reason))
        find = as_bytes(self.find)
        if find.isdigit():
            # A number matches only as a whole, apart from leading zeros. Otherwise a search for
            # order 123 would be flooded with newer jobs, such as those for 1230 and 5123.
            pattern = re.compile(b"(?<![0-9])0*%b(?![0-9])" % find)
            return any(map(pattern.search, (message, task, reason)))
        text = _search_text(self.find)
        if text.is_in(task) or text.is_in(reason):
            return True
        return text.is_in_body(message, lambda: self.call_of(record))


@functools.lru_cache(maxsize=16)
def _search_text(text: str) -> SearchText:
    return SearchText(text)


class Cursor(NamedTuple):
    """Where a search continues: with the first `records_left` records of the batch at `offset`, and
    then with older batches."""

    offset: int
    records_left: int

    @classmethod
    def parse(cls, text: str) -> Cursor:
        """Return the cursor for a text that `str` has made. Raises MalformedError for any other
        text."""
        match = _CURSOR.fullmatch(text)
        if match is None:
            raise MalformedError(
                f"{shown(text)} is not a cursor of finished jobs: use the one "
                "that came with the previous page"
            )
        return cls(offset=int(match[1]), records_left=int(match[2]))

    def __str__(self) -> str:
        return f"finished.{self.offset}.{self.records_left}"


class Match(NamedTuple):
    """A record, and where the search continues after it."""

    record: Record
    cursor: Cursor


class Period(NamedTuple):
    """When the oldest and the newest job of a history ended, as Unix times."""

    start: float
    end: float


class Found(NamedTuple):
    """The result of a search."""

    matches: list[Match]
    after: Cursor | None  # None if the search has reached the end of the history
    period: Period | None  # known only at the end; None if the queue has no history


def search(
    queue: str,
    query: Query,
    limit: int,
    after: Cursor | None = None,
    local: str | None = None,
    requests_max: int | None = None,
) -> Steps[Found]:
    """Return up to `limit` matches after the cursor `after`, the newest first.

    After `requests_max` pages of batches, the search returns early with a cursor to continue from.
    Only a search that reaches the end of the history returns the period that the history covers.
    """
    if len(to_bytes(key_of(queue, 0))) > KEY_BYTES_MAX:  # the name is too long for a history
        return Found([], after=None, period=None)
    matches: list[Match] = []
    last_key: str | bytes | None = b""
    if after is not None:
        # Higher offsets sort first, so a listing after this key begins with the cursor's batch.
        last_key = key_of(queue, after.offset + 1)
    oldest = None  # the header of the oldest undamaged batch so far
    requests = 0
    while last_key is not None:
        page = yield from read_page(queue, last_key, _PAGE_BATCHES, local)
        for batch in page.batches:
            oldest = batch.header or oldest
            for match in _matches_in(batch, query, after):
                # This match is one beyond the limit, so the returned cursor leads to more results.
                if len(matches) == limit:
                    return Found(matches, matches[-1].cursor, period=None)
                matches.append(match)
                # A search by job id stops right at the limit. A job seldom has a second record, and
                # looking for that would read the whole history.
                if query.id and len(matches) == limit:
                    return Found(matches, match.cursor, period=None)
        last_key = page.after
        requests += 1
        if last_key is not None and requests == requests_max:
            # The last batch has no records left to search, so the next search begins after it.
            return Found(matches, Cursor(page.batches[-1].offset, records_left=0), period=None)

    newest = yield from read_newest(queue, local)
    return Found(matches, after=None, period=_period(oldest, newest))


def _period(oldest: Header | None, newest: Batch | None) -> Period | None:
    """Return the period that a history covers, from the header of its oldest batch and from its
    newest batch. If only one of the two headers is readable, use it for both ends. Returns None if
    neither is, or if the history is empty."""
    if newest is None:
        return None
    last = newest.header or oldest
    first = oldest or last
    if first is None or last is None:
        return None
    return Period(first.first_ms / 1000, last.last_ms / 1000)


def _matches_in(batch: Batch, query: Query, after: Cursor | None) -> list[Match]:
    """Return the matches in a batch, the newest first. If the cursor `after` points into this
    batch, only the records that are older than the cursor are searched."""
    if not query.header_allows(batch):
        return []
    text = text_of(batch.value)
    if not query.text_allows(text):
        return []
    records = decode_records(text)
    if after is not None and after.offset == batch.offset:
        del records[after.records_left :]
    # A match's cursor says how many older records the batch has. That count is the match's index.
    matches = [
        Match(record, Cursor(batch.offset, records_left=index))
        for index, record in enumerate(records)
        if query.matches(record)
    ]
    return matches[::-1]
