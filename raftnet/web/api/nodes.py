"""The `node` parameter, which directs a request to one node instead of the leader.

The node must be a member of the cluster, or one of the servers that this process was given. No
request can make the process connect to any other address.
"""

from raftnet.web.api.call import Call
from raftnet.web.api.routes import Parameter
from raftnet.web.http.messages import Problem

APPLIED_INDEX = "Applied-Index"
NODE = Parameter(
    "node",
    str.strip,
    "send the request to this node (HOST:PORT) instead of the leader; a read may be stale",
    {"type": "string", "maxLength": 255},
)


async def chosen(call: Call) -> str | None:
    """Return the address of the requested node, or None if the request names none."""
    address: str | None = call.given.get("node")
    if address is None or address in call.client.known_nodes:
        return address
    report = await call.service.observer.look()  # it may be a new member
    known = dict.fromkeys(
        (*call.client.known_nodes, *(member.address for member in report.view.members))
    )
    if address not in known:
        raise Problem(
            404,
            f"node: {address[:100]!a} is not a node of this cluster: choose one of "
            f"{', '.join(known)}",
        )
    return address
