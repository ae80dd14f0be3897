"""The digest with which the first request of a session says what it contains (protocol.md, Shared
sessions).

Processes that share a session's id cannot know what the others have sent in it. So the session
stores the digest, and refuses a repeat that has another one.

A first request has no reply to acknowledge, so the digest is in its field `acknowledged`. The
highest bit marks it. The lowest bit says that the request is *late*, and must not open the session.
"""

DIGESTS_SINCE = 7  # the version of the replicated state
DIGEST_MIN = 1 << 63
LATE = 1


def digest_from(hashed: bytes) -> int:
    """Return the digest for the output of a hash function."""
    return (int.from_bytes(hashed[:8]) | DIGEST_MIN) & ~LATE


def digest_in(first_sequence: int, acknowledged: int, state_version: int) -> int:
    """Return the digest in these fields of a request, or 0 if it has none."""
    if acknowledged < DIGEST_MIN or first_sequence != 1 or state_version < DIGESTS_SINCE:
        return 0
    return acknowledged & ~LATE


def differ(first: int, repeat: int) -> bool:
    """Return whether two requests are known to differ. That needs a digest in both."""
    return bool(first and repeat) and first != repeat
