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
    """Return the address in the query parameter `node`, or None if there is none. Raises Problem
    (404) if the address is not a node of this cluster."""
    address: str | None = call.given.get("node")
    if address is None or address in call.client.known_nodes:
        return address
    # The address may be that of a new member, so poll the nodes for the current membership.
    report = await call.service.observer.look()
    members = [member.address for member in report.view.members]
    known_addresses = dict.fromkeys((*call.client.known_nodes, *members))  # without duplicates
    if address not in known_addresses:
        raise Problem(
            404,
            f"node: {address[:100]!a} is not a node of this cluster: choose one of "
            f"{', '.join(known_addresses)}",
        )
    return address
