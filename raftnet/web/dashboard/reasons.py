"""Groups failure reasons, so that the dashboard can count and select dead letters by reason.

A reason belongs to three groups of growing size, each with a key:

    text:KeyError: 'a' (jobs.py:7)      exactly this text
    pattern:KeyError: … (jobs.py:7)     the text without numbers, addresses and quoted strings
    type:KeyError                       the exception type, if the text starts with one

Each reason is counted in exactly one of them: the smallest, unless it has many variants.
"""

import re
from collections import Counter

from raftnet.report.jsonforms import Object, printable
from raftnet.wire.queueresults import Event, Inspected, Reason

VARIANTS_MAX = 5  # more variants of a pattern or type are merged
KINDS_MAX = 10_000  # the most types, and patterns without a type, that are counted
_GAP = "…"  # replaces the variable parts of a reason in its pattern
_NO_REASON = "No failure was recorded."
DEFAULT_TEXTS: dict[int, str] = {
    Reason.LEASE_EXPIRED: "The lease expired.",
    Reason.NACKED: "The consumer returned the message (nack).",
    Reason.REJECTED: "The consumer rejected the message.",
    Reason.TTL_EXPIRED: "The time to live (TTL) expired.",
    Reason.OVERFLOW: "The queue was full.",
    Reason.REDRIVEN: "Retried from the dead-letter queue.",
}
_TYPE = re.compile(r"[A-Za-z_][\w.]*(?=: | \(|\Z)")
# The line number that the worker pool adds is kept, because another line is another failure.
_VARIABLE = re.compile(r"""(?<!\w)'[^']*'|"[^"]*"|(?<![\w.-])(?<!\.py:)[\w.-]*[\d@][\w.@-]*""")
# A gap may have replaced the digits of an escaped byte, and left its backslash.
_NOT_LITERAL = re.compile(rf"{_GAP}|\\(?:x[0-9a-f]{{2}})?")


def reason_of(event: Event) -> str:
    """Return an event's text, or else the default text for its reason."""
    return printable(event.text) or DEFAULT_TEXTS.get(event.reason, f"Reason {event.reason}.")


def last_reason(message: Inspected) -> str:
    """Return the reason by which a dead letter is grouped."""
    if not message.history:
        return _NO_REASON
    return reason_of(message.history[-1])


def keys_of(reason: str) -> list[str]:
    """Return the keys of the groups that may contain this reason, the largest group first."""
    keys = []
    type_end = 0
    exception_type = _TYPE.match(reason)
    if exception_type:
        keys.append(f"type:{exception_type[0]}")
        type_end = exception_type.end()
    # After the type, replace each number, address and quoted string by a gap.
    pattern = reason[:type_end] + _VARIABLE.sub(_GAP, reason[type_end:])
    return [*keys, f"pattern:{pattern}", f"text:{reason}"]


def search_text(key: str) -> bytes:
    """Return a text that a search finds in all messages of a group, so that the node can skip most
    others. It is empty if there is no such text."""
    _, _, label = key.partition(":")
    # This module makes up a text for a failure that has none. No message contains such a text.
    if label in (_NO_REASON, *DEFAULT_TEXTS.values()) or label.startswith("Reason "):
        return b""
    # The stored reasons contain neither a pattern's "…" nor escapes such as \xff. So split the
    # label at those.
    longest_literal = max(_NOT_LITERAL.split(label), key=len)
    return longest_literal.encode("utf-8", "surrogateescape")[:255]  # the limit of a search text


class _Group:
    """The count of a group of reasons. `variants` has its smaller groups by key, and becomes None
    when there are more than VARIANTS_MAX."""

    __slots__ = ("count", "variants")

    def __init__(self) -> None:
        self.count = 0
        self.variants: dict[str, _Group] | None = {}

    def add(self, keys: list[str], count: int) -> None:
        """Add `count` to this group, and to the smaller groups within it. `keys` is the path to
        those: the key of a variant, then the key of a variant of that one."""
        self.count += count
        if keys and self.variants is not None:
            self.variants.setdefault(keys[0], _Group()).add(keys[1:], count)
            if len(self.variants) > VARIANTS_MAX:
                self.variants = None

    def counts(self, key: str) -> dict[str, int]:
        """Return the counts of this group's smallest variants, by key. If it has no variants, or
        too many, return its own count under its own key, `key`."""
        if not self.variants:
            return {key: self.count}
        counts: dict[str, int] = {}
        for variant_key, variant in self.variants.items():
            counts |= variant.counts(variant_key)
        return counts


class Reasons:
    """A counter of reasons that needs a bounded amount of memory."""

    def __init__(self) -> None:
        self.total = 0
        self._top_groups: dict[str, _Group] = {}

    def add(self, reasons: Counter[str]) -> None:
        """Count these reasons. Each is added to its largest group, its type or else its pattern,
        which also keeps the counts of the smaller groups within it. Once there are KINDS_MAX such
        groups, a reason that needs a new one counts only in `total`."""
        self.total += reasons.total()
        for reason, count in reasons.items():
            top_key, *smaller_keys = keys_of(reason)
            if top_key in self._top_groups or len(self._top_groups) < KINDS_MAX:
                self._top_groups.setdefault(top_key, _Group()).add(smaller_keys, count)

    def groups(self) -> list[Object]:
        """Return the groups, with the highest count first. A group is `merged` if it
        stands for a pattern or a type, and not for one exact text."""
        counts: list[tuple[str, int]] = []
        for key, top_group in self._top_groups.items():
            # A top group is a type or a pattern. It is reported as its smaller groups, or under its
            # own key if it has too many of those.
            counts += top_group.counts(key).items()
        counts.sort(key=lambda pair: (-pair[1], pair[0]))  # by falling count, then by key
        return [
            {
                "key": key,
                "label": key.partition(":")[2],
                "count": count,
                "merged": not key.startswith("text:"),
            }
            for key, count in counts
        ]
