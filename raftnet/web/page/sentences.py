"""Findings of `why` for the page: a short sentence that stays the same while nothing changes, then
what to do, with the commands by themselves, to be copied."""

from raftnet.client.values.advice import COMMAND
from raftnet.report.clusterview import Finding
from raftnet.report.kinds import KINDS, SOON, Kind
from raftnet.report.largestfindings import KEY_ADVICE

# Where the advice of `why` speaks of asking again, and the page does that by itself.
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
    """`level`: well, soon or now, which is when somebody should look; `steps`: texts, each with a
    command or null."""
    level, headline, needs_text = KINDS.get(finding.kind) or Kind(SOON, "")
    sentence = finding.text[:1].upper() + finding.text[1:] + "."
    if "{}" in headline:
        headline = headline.replace("{}", finding.address) if finding.address else ""
    headline = headline or sentence
    steps = _steps(_ADVICE.get(finding.kind, finding.advice))
    if needs_text:
        steps.insert(0, (sentence, None))
    return {
        "kind": finding.kind,
        "level": level,
        "headline": headline,
        "text": finding.text,
        "steps": steps,
    }


def _steps(advice: str) -> list[tuple[str, str | None]]:
    """What to do, and each command by itself."""
    texts = COMMAND.split(advice)
    steps: list[tuple[str, str | None]] = []
    for at in range(0, len(texts), 2):
        text = texts[at].strip(" ;.,")
        command = texts[at + 1] if at + 1 < len(texts) else None
        if text or command:
            end = "" if not text or text.endswith(":") else "."
            steps.append((text[:1].upper() + text[1:] + end, command))
    return steps
