"""The rights that each route needs, if the cluster has tokens. A route without a rule is refused.

A token's *grant* has a role (read, write or admin, each including the previous ones) and possibly a
prefix, which limits the token to queues and keys whose names start with it. The role send is apart
from that order: it may use only the routes whose rule says so.

The nodes check every request again, prefixes included. The exception is monitoring data, which this
process reads with its own credential: only this table protects it.
"""

from typing import NamedTuple

from raftnet.errors import ErrorCode
from raftnet.report.jsonforms import printable
from raftnet.web.http.messages import Problem
from raftnet.wire.auth import Grant, Role, role_to_advise


class Rule(NamedTuple):
    """The lowest role for a route, and whether it is open to a prefix and to the role send."""

    role: Role
    allows_prefix: bool = True
    allows_send: bool = False

    def allows(self, role: Role) -> bool:
        """Return whether a token with this role may use the route, apart from its prefix."""
        if role == Role.SEND:
            return self.allows_send
        return role >= self.role

    def refusal_text(self, role: Role, subject: str) -> str:
        """Return the error for a role that is not allowed. `subject` names the request."""
        advised = role_to_advise(role, self.role)
        needed = advised.name.lower()
        if advised != self.role:
            needed = f"{self.role.name.lower()} or {needed}"
        return f"your token has the {role.name.lower()} role, but {subject} needs the {needed} role"


HEALTH = "/healthz"  # needs no token
PAGE = "GET /page/"  # stands for all routes of the dashboard, which start like this
_ROUTES_BY_RULE = {
    Rule(Role.READ): (
        "GET /queues",
        "GET /queues/{queue}",
        "GET /kv/",
        "GET /kv/{key*}",
        "GET /watch",
        "GET /subscriptions",
        "GET /schedules",
        "GET /queues/{queue}/messages",
        "GET /queues/{queue}/messages/{id}",
        "GET /shards",
    ),
    Rule(Role.READ, allows_send=True): (
        "GET /queues/{queue}/jobs/{id}",
        "GET /openapi.json",
    ),
    Rule(Role.READ, allows_prefix=False): (
        "GET /status",
        "GET /metrics",
        "GET /log",
        "GET /",
        PAGE,
    ),
    Rule(Role.WRITE, allows_send=True): (
        "POST /queues/{queue}",
        "POST /execute",  # the nodes check its operations
    ),
    Rule(Role.WRITE): (
        "PUT /queues/{queue}",
        "DELETE /queues/{queue}",
        "POST /queues/{queue}/take",
        "POST /queues/{queue}/lease",
        "POST /queues/{queue}/redrive",
        "DELETE /queues/{queue}/messages",
        "POST /ack/{receipts}",
        "POST /nack/{receipts}",
        "POST /reject/{receipts}",
        "POST /extend/{receipts}",
        "PUT /kv/{key*}",
        "DELETE /kv/{key*}",
        "PUT /queues/{queue}/topics/{topic}",
        "DELETE /queues/{queue}/topics/{topic}",
        "PUT /queues/{queue}/schedules/{name}",
        "DELETE /queues/{queue}/schedules/{name}",
        "POST /queues/{queue}/cancel",
        "POST /queues/{queue}/promote",
        "DELETE /queues/{queue}/messages/{id}",
        "POST /queues/{queue}/schedules/{name}/run",
        "POST /queues/{queue}/jobs/{id}/events/{event}",
    ),
    Rule(Role.ADMIN): (
        "PUT /cluster/members/{address}",
        "DELETE /cluster/members/{address}",
        "POST /cluster/leader",
        "POST /cluster/snapshot",
    ),
}


def _rules_by_route() -> dict[str, Rule]:
    rules = {}
    for rule, route_names in _ROUTES_BY_RULE.items():
        for name in route_names:
            rules[name] = rule
    return rules


RULES = _rules_by_route()  # by "METHOD PATH"


def check(grant: Grant, method: str, path: str) -> None:
    """Raise Problem unless the grant allows the route with this method and path pattern."""
    name = f"{method} {path}"
    if name.startswith(PAGE):  # all routes of the dashboard share one rule
        name = PAGE
    rule = RULES.get(name)
    if rule is None:
        text = "this route has no access rule, so no token can use it: report this as a bug"
    elif not rule.allows(grant.role):
        text = rule.refusal_text(grant.role, "this request")
    elif grant.prefix and not rule.allows_prefix:
        text = (
            f"your token is limited to the prefix {printable(grant.prefix)!r}, but this route "
            "covers the whole cluster: use a token without a prefix"
        )
    else:
        return
    raise Problem(403, text, code=ErrorCode.FORBIDDEN.name)
