"""A hint for a queue that drops expired messages, although its setting `expired` is dead-letter.

Expired messages move only to a queue that was named with --dead-letter, never to the default one.
"""

from collections.abc import Mapping

from raftnet.client.values.checks import to_bytes
from raftnet.input.shellwords import shell_word
from raftnet.report.jsonforms import default_dead_letter
from raftnet.wire.queuecommands import Expired, Setting


def needs_dead_letter_queue(settings: Mapping[int, int | bytes]) -> bool:
    """Return whether expired messages are dropped only because no dead-letter queue is named."""
    # Nodes before state version 3 have no setting EXPIRED, and behave as with its default.
    expired = settings.get(Setting.EXPIRED, Expired.DEAD_LETTER)
    return expired == Expired.DEAD_LETTER and not settings[Setting.DEAD_LETTER]


def dropped_until(queue: str) -> str:
    """Return the end of a sentence about the queue's expired messages, with the option to set."""
    name = default_dead_letter(to_bytes(queue)).decode("utf-8", "surrogateescape") or "QUEUE"
    if name.startswith("-"):  # as a separate word, the name would look like an option
        return f"dropped until you set --dead-letter={shell_word(name)}"
    return f"dropped until you set --dead-letter {shell_word(name)}"
