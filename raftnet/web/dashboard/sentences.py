"""The findings of `why` as the dashboard shows them: a short headline that stays the same while
nothing changes, and then the steps to take. Commands are kept apart, so that they can be copied."""

from itertools import zip_longest

from raftnet.client.values.advice import COMMAND
from raftnet.report.clusterview import Finding
from raftnet.report.findings.kinds import KINDS, SOON, Kind
from raftnet.report.findings.largest import KEY_ADVICE

# Replacements for the advice of `why`. It may say to ask again, which the dashboard does by itself.
_ADVICE = {
    "all_well": "",
    "no_leader": "The nodes are electing a new leader, which takes a second or two. If it takes "
    "longer, check their logs and the network between them.",
    # The advice of these names a queue or key, of which no part may be shown as a command.
    "largest_queues": "Consume or purge the messages of the first queue.",
    **{kind: advice.replace("`", "") for kind, advice in KEY_ADVICE.items()},
    "most_dedup_ids": "Shorten their deduplication window to free ids.",
}


def finding_object(finding: Finding) -> dict:
    """Return a finding for the dashboard. Its `level` says when somebody should look at it: "well",
    "soon" or "now". Its `steps` are pairs of a text and a command or None.

    Each kind of finding has a fixed headline in KINDS. If there is none that can be used, the
    finding's own text becomes the headline."""
    level, headline, needs_text = KINDS.get(finding.kind) or Kind(SOON, "")
    sentence = finding.text[:1].upper() + finding.text[1:] + "."
    if "{}" in headline:  # a placeholder for the node's address
        if finding.address:
            headline = headline.replace("{}", finding.address)
        else:
            headline = ""
    headline = headline or sentence
    steps = _steps(_ADVICE.get(finding.kind, finding.advice))
    if needs_text:  # the fixed headline lacks the details
        steps.insert(0, (sentence, None))
    return {
        "kind": finding.kind,
        "level": level,
        "headline": headline,
        "text": finding.text,
        "steps": steps,
    }


def _steps(advice: str) -> list[tuple[str, str | None]]:
    """Split advice into steps. Each is a sentence, and the command that follows it or None."""
    pieces = COMMAND.split(advice)  # texts and commands alternate
    steps: list[tuple[str, str | None]] = []
    for text, command in zip_longest(pieces[::2], pieces[1::2]):
        text = text.strip(" ;.,")
        if text and not text.endswith(":"):
            text += "."
        if text or command:
            steps.append((text[:1].upper() + text[1:], command))
    return steps
