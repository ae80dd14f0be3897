"""The errors for a token with the role send, which can only enqueue and read jobs' results."""

import contextlib
from collections.abc import Iterator

from raftnet.errors import ErrorCode, RefusedError
from raftnet.wire.auth import HAS_ROLE_SEND, Role, role_to_advise
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation


def command_error(operation: int) -> RefusedError:
    """Return the error for a command that has got the status FORBIDDEN because of the role."""
    advised = role_to_advise(Role.SEND, Operation(operation).row.rule.role)
    advice = f"use a token with the role {advised.name.lower()}"
    if advised == Role.ROOT:
        advice = "use the secret file (--secret)"
    text = f"the token {HAS_ROLE_SEND}, so it can only enqueue and read the results of jobs"
    return RefusedError(
        ErrorCode.FORBIDDEN, f"FORBIDDEN: {text}: {advice}", status=Status.FORBIDDEN
    )


def is_due_to_role(error: RefusedError) -> bool:
    """Return whether a request was refused because its token has the role send."""
    return error.code == ErrorCode.FORBIDDEN and HAS_ROLE_SEND in str(error)


def needs_write_text(feature: str) -> str:
    """Return the text that refuses a feature, such as "a unique call"."""
    return f"the token {HAS_ROLE_SEND}, but {feature} needs the role write: use another token"


@contextlib.contextmanager
def needs_write(feature: str) -> Iterator[None]:
    """If the role forbids a request in the block, name the feature instead of that request."""
    try:
        yield
    except RefusedError as error:
        if not is_due_to_role(error):
            raise
        text = f"FORBIDDEN: {needs_write_text(feature)}"
        raise RefusedError(ErrorCode.FORBIDDEN, text, status=error.status) from None
