"""Judges the application's answers and the stored messages. Each function yields problems."""

import itertools
from collections import Counter
from typing import NamedTuple

from tests.environments.hosts.load import SENDERS


class Fault(NamedTuple):
    """The time of an injected fault. A request that overlaps it may fail."""

    start: float
    end: float

    def overlaps(self, answer):
        return answer.sent_at <= self.end and self.start <= answer.ended_at


def problems(host, answers, stored, faults):
    """`stored` counts the messages by their marks."""
    confirmed = [answer for answer in answers if answer.error is None]
    yield from _messages(confirmed, stored)
    yield from _reads(confirmed)
    yield from _locks(confirmed)
    yield from _processes(host, confirmed)
    yield from _errors(answers, faults)


def _summary(cases, text):
    if cases:
        yield f"{len(cases)} {text}, such as {cases[0]}"


def _messages(confirmed, stored):
    marks = {answer.mark for answer in confirmed if answer.action.startswith("send")}
    marks |= {f"{answer.import_mark}-{sender}" for answer in confirmed for sender in SENDERS}
    yield from _summary(sorted(marks - stored.keys()), "confirmed messages are lost")
    yield from _summary(
        [mark for mark, count in stored.items() if count > 1], "messages are stored more than once"
    )


def _reads(confirmed):
    wrong = [
        f"{answer.result} instead of {answer.mark}"
        for answer in confirmed
        if answer.action.startswith("read") and answer.result != answer.mark
    ]
    yield from _summary(wrong, "reads returned another value")


def _locks(confirmed):
    holders = [answer.result for answer in confirmed if answer.action.startswith("lock")]
    pairs = list(itertools.pairwise(sorted(holders, key=lambda holder: holder["start"])))
    yield from _summary(
        [(first, second) for first, second in pairs if second["start"] < first["end"]],
        "holders of the lock overlapped",
    )
    yield from _summary(
        [(first, second) for first, second in pairs if second["number"] <= first["number"]],
        "fencing numbers did not rise",
    )
    yield from _summary(
        sorted({answer.pid for answer in confirmed if answer.holds_inherited_lock}),
        "workers hold their parent's lock",
    )


def _processes(host, confirmed):
    imports = {answer.import_mark for answer in confirmed}
    if host.preloads and len(imports) > 1:
        yield "the host has imported the application after its fork, so the test shows nothing"


def _errors(answers, faults):
    errors = Counter(
        answer.error
        for answer in answers
        if answer.error and not any(fault.overlaps(answer) for fault in faults)
    )
    for error, count in errors.most_common(3):
        yield f"{count} requests failed with {error}"
