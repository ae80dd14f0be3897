"""Searches a queue's messages for a text as people see it, for `inspect` and the dashboard.

input/searchtext.py has the rule, and explains *sieves*. The node lists the *candidates*,
which pass one sieve, and the rule is applied to them here. Listing a candidate costs about 20 times
as much as skipping a message, so a search changes to another sieve if too many pass in vain.
"""

from collections.abc import Mapping
from typing import Any

from raftnet.client.calls.messages import listing, read_page
from raftnet.client.calls.operation import Steps
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import queue_name
from raftnet.input.searchtext import SearchText, Sieve, passes
from raftnet.limits import MachineConfig
from raftnet.report.storedcalls import call_text
from raftnet.wire.fields import TEXT_BYTES_MAX
from raftnet.wire.listings import (
    ALL_EVENTS,
    DELAYED,
    REASON_WORDS,
    START,
    WHOLE_BODY,
    Listed,
    Page,
    Position,
    Query,
    State,
)

_EVERYTHING: Sieve = (b"",)
_REQUEST_COST = 250  # the node searches one page in the time that this many candidates take
_CANDIDATES_MAX = MachineConfig().shown_count_max


def list_messages(queue: Any, limit: int, local: str | None = None, **options: Any) -> Any:
    """Return a page like `Queue.inspect`, but accept a MessageSearch as `find`. With an AsyncQueue,
    return an awaitable."""
    return perform(queue, lambda _: listing(queue_name(queue.name), limit, local, **options))


class MessageSearch:
    """A value for `find` in `list_messages`. A match may have its whole body, despite `preview`.

    `default_reasons` has the texts that the caller shows for events without a text, by Reason.
    `full_page` is the number of candidates in the latest page if they have filled it, or else 0.
    """

    def __init__(self, text: str, default_reasons: Mapping[int, str] = {}) -> None:
        self.full_page = 0
        self._text = SearchText(text)
        named = {code for code, words in REASON_WORDS.items() if self._text.is_in(words)}
        shown = {
            code for code, words in default_reasons.items() if self._text.is_in(words.encode())
        }
        self._reasons = named | shown  # an event without a text matches if it has one of these
        self._is_left_to_node = self._text.is_plain and shown <= named

        sieves = self._text.sieves
        if sieves and shown <= REASON_WORDS.keys():
            words = tuple(REASON_WORDS[code] for code in shown - named)
            sieves = [sieve + words for sieve in sieves]
        else:
            sieves = [_EVERYTHING]
        self._wasted = dict.fromkeys(sieves, 0)  # the most candidates of a page that did not match
        self._candidates_max = _REQUEST_COST  # the first page is only a sample

    def read_page(self, query: Query, local: str | None) -> Steps[Page]:
        """Return the matches in the next part of the queue, which may be none."""
        if self._is_left_to_node:
            return (yield read_page(query._replace(find=self._text.text.encode()), local))
        page = yield from self._read_candidates(query, local)
        matches: list[Listed] = []
        others = []
        for message in page.messages:
            if len(matches) == query.limit:
                return page._replace(messages=matches, following=matches[-1].position)
            if self._matches(message):
                matches.append(message)
            else:
                others.append(message.message.lower())
        for sieve, wasted in self._wasted.items():
            self._wasted[sieve] = max(wasted, sum(passes(sieve, body) for body in others))
        return page._replace(messages=matches)

    def _matches(self, message: Listed) -> bool:
        if self._text.is_in_body(message.message, lambda: call_text(message.message)):
            return True
        return any(
            self._text.is_in(event.text) if event.text else event.reason in self._reasons
            for event in message.history
        )

    def _read_candidates(self, query: Query, local: str | None) -> Steps[Page]:
        """Return the next messages that pass the cheapest sieve, with their whole bodies."""
        sieve = min(
            self._wasted, key=lambda sieve: _REQUEST_COST * len(sieve) + self._wasted[sieve]
        )
        limit = self._candidates_max
        self._candidates_max = _CANDIDATES_MAX
        query = query._replace(body_bytes_max=WHOLE_BODY, events_max=ALL_EVENTS, limit=limit)
        pages = []
        for part in sieve:
            pages.append((yield read_page(query._replace(find=part[:TEXT_BYTES_MAX]), local)))
        self.full_page = 0
        if any(len(page.messages) == limit for page in pages):
            self.full_page = limit
        return _merged(pages)


def _merged(pages: list[Page]) -> Page:
    """Combine pages that start at the same position, up to the end of the shortest."""
    by_id = {message.id: message for page in pages for message in page.messages}
    messages = sorted(by_id.values(), key=lambda message: _order(message.position))
    ends = [page.following for page in pages if page.following != START]
    end = min(ends, key=_order, default=START)
    if ends:
        messages = [message for message in messages if _order(message.position) <= _order(end)]
    return pages[-1]._replace(messages=messages, following=end)


def _order(position: Position) -> tuple[int, int, bytes, int]:
    """Return a key that sorts positions as a listing does."""
    state, number, place, group = position
    if state == State.READY:
        number = -number  # the highest priority comes first
    if state & DELAYED:
        state = State.SCHEDULED  # delayed messages of all kinds are sorted together
    return state, number, group, place
