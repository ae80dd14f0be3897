"""Operations on tokens. The cluster stores only a token's ID; the client derives the token."""

from typing import TYPE_CHECKING, Any

from raftnet.client.calls.cluster import leader_status
from raftnet.client.calls.routing import Router
from raftnet.client.calls.steps import (
    Command,
    Question,
    Request,
    Steps,
    needing_version_4,
    read,
)
from raftnet.client.calls.store import Store
from raftnet.client.core.endpoint import SECRET_VARIABLE, Endpoint
from raftnet.client.values.checks import milliseconds, short_text
from raftnet.client.values.times import Time
from raftnet.errors import (
    MalformedError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
    StateRefusedError,
)
from raftnet.input.quoting import shown
from raftnet.input.redaction import hide_tokens
from raftnet.security.credentials import format_url, read_token
from raftnet.wire import tokens
from raftnet.wire.auth import Grant, Role
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.tokens import TokenRow

if TYPE_CHECKING:
    from raftnet.security.secret import Secret


def rights() -> Question[Grant]:
    """Return the rights of a connection on which a node has just answered."""
    return Question(
        Kind.STATUS, b"", Kind.STATUS_REPLY, lambda caller, _: caller.client_state.nodes.grant
    )


def listing() -> Steps[list[TokenRow]]:
    """Return all tokens, sorted by name."""
    rows: list[TokenRow] = []
    more = True
    while more:
        more, page = yield from _send(
            read(
                tokens.encode_tokens(rows[-1].name if rows else ""),
                lambda _, data: tokens.decode_tokens_result(data),
            )
        )
        rows += page
    return rows


def create(
    router: Router,
    name: str,
    role: str | Role,
    prefix: str | bytes,
    expires: Time | None,
    now_s: float,
    random: int,
) -> Steps[str]:
    """Create a token and return its URL. `now_s` is Unix time, and `random` a u32."""
    secret, its_prefix = _secret_of(router.routes.home.endpoint), short_text(prefix, "prefix")
    its_role = role if isinstance(role, Role) else Role.__members__.get(str(role).upper())
    if its_role is None:
        raise MalformedError(f"role must be read, write or admin, not {shown(role)}")
    _check(name, its_role, its_prefix)
    life_ms = 0 if expires is None else milliseconds(expires, "expires")
    if expires is not None and not life_ms:
        raise MalformedError(
            f"expires must be greater than 0, not {expires!r}; omit it for a "
            "token that never expires"
        )
    store = yield from _store_if_sharded(router)
    addresses = yield from _addresses(router)
    expires_ms = life_ms and round(now_s * 1000) + life_ms
    try:
        token_id = yield from _send(
            Command(
                tokens.encode_token_put(name, its_role, its_prefix, expires_ms, random),
                lambda _, payload: tokens.decode_token_put_result(payload),
                marked=tokens.encode_token_put(name, its_role, its_prefix, life_ms, 0),
            )
        )
    except RefusedError as error:
        if error.status != Status.IN_USE:
            raise
        raise StateRefusedError(
            Status.IN_USE,
            f"a token named {name} already exists: revoke it, "
            "choose another name, or print its URL with `token url`",
        ) from None
    if store is not None:
        _need_all(
            (yield from store.look_and_sync()),
            f"the token {name} was created, and `token url {name}` prints its URL",
        )
        addresses = yield from _addresses(router)
    return format_url(addresses, secret.credential(name, token_id))


def url(router: Router, name: str) -> Steps[str]:
    """Return the URL of an existing token."""
    secret = _secret_of(router.routes.home.endpoint)
    _check(name)
    row = next((row for row in (yield from listing()) if row.name == name), None)
    if row is None:
        raise StateRefusedError(
            Status.EMPTY, f"there is no token named {name}: `token list` shows all tokens"
        )
    yield from router.find_map()
    return format_url((yield from _addresses(router)), secret.credential(name, row.id))


def _addresses(router: Router) -> Steps[list[str]]:
    """Return the addresses for a URL. Those of a store are of several shards."""
    routes = router.routes
    if routes.map is None:
        return [member.address for member in (yield leader_status()).members]
    return routes.url_addresses(list(routes.map.shards[routes.map.first - 1].addresses))


def revoke(router: Router, name: str) -> Steps[bool]:
    """Delete a token, and return whether it existed."""
    _check(name)
    store = yield from _store_if_sharded(router)
    delete = Command(tokens.encode_token_delete(name), lambda status, _: status == Status.OK)
    if store is None:
        return (yield from _send(delete))
    yield from store.look()
    first = store.map.first
    is_own = any(
        read_token(each.token)[0] == name for each in router.routes.home.endpoint.credentials
    )
    if is_own or first in store.problems:  # then the master cannot pass the change on
        yield from store.revoke_elsewhere(name)
    try:
        existed = yield delete
    except NoAnswerError as error:
        if first not in store.problems or not store.shards:
            raise
        raise NoAnswerError(
            f"the token {name} is revoked only on the shards that answer, and "
            f"shard {first} does not: run this again when it is back",
            error.known,
        ) from error
    if is_own or first in store.problems:
        store.problems.pop(first, None)
        unsynced = store.unsynced()
    else:
        unsynced = yield from store.look_and_sync(looks=False)
    _need_all(unsynced, f"the token {name} is revoked on shard {first}")
    return existed


def _store_if_sharded(router: Router) -> Steps[Store | None]:
    yield from _send(router.find_map())
    return Store(router) if router.routes.map else None


def _need_all(unsynced: list[str], done: str) -> None:
    if unsynced:
        raise RaftnetError(f"{done}, but {'; '.join(unsynced)}")


def _check(name: str, role: Role = Role.WRITE, prefix: bytes = b"") -> None:
    if rule := tokens.why_invalid(name if isinstance(name, str) else "", role, prefix):
        raise MalformedError(hide_tokens(f"token {shown(name)}: {rule}"))


def _secret_of(endpoint: Endpoint) -> "Secret":
    if not endpoint.secret_key:
        raise MalformedError(
            "a token's URL is derived from the cluster's secret file: pass the "
            f"file with --secret FILE, secret= in Python, or {SECRET_VARIABLE}"
        )
    from raftnet.security.secret import Secret  # importing hashlib is slow

    return Secret("", endpoint.credentials[0].pin, endpoint.secret_key)


def _send(request: Request | Steps[Any]) -> Steps[Any]:
    return needing_version_4(request, "tokens require")
