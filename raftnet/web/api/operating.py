"""Routes for operators: redrive dead letters, add and remove members, transfer the leadership, and
take snapshots.

`call.names` has the path parameters, and `call.given` the query parameters.
"""

from raftnet.client.admin.changes import is_node_id
from raftnet.client.values.checks import U64_MAX
from raftnet.input.addresses import read_address
from raftnet.web.api import answers, nodes
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import IDS, SHORT, positive
from raftnet.web.api.queues import check_another
from raftnet.web.api.routes import Answer, Parameter, Route
from raftnet.web.api.schemas import LINES
from raftnet.web.http.messages import Problem, Response

_NUMBER = {"type": "integer", "minimum": 1, "maximum": U64_MAX}
_ADDRESS = {"type": "string", "maxLength": 255}
_read_limit = positive(U64_MAX)


async def redrive(call: Call) -> Response:
    """Move the dead letters in this queue back to their original queues, or to the queue `?to=`.

    `?ids=` and `?limit=` select some of them. The response has the number of messages moved.
    """
    given = call.given
    check_another(call, given.get("to"))  # the destination must not be this queue
    ids = given.get("ids")
    limit = given.get("limit")
    if ids is not None:  # with both parameters, move only the first `limit` of the ids
        ids = ids[:limit]
        limit = None
    moved = await call.queue.redrive(given.get("to", ""), limit, ids)
    return answers.line(int(moved))


def _address(call: Call) -> str:
    return read_address(call.names["address"].decode(errors="replace"))


async def add(call: Call) -> Response:
    """Add a node, without waiting until it has caught up."""
    change = await call.client.add(_address(call), learner="learner" in call.given, wait=False)
    return answers.line(change.text)


async def remove(call: Call) -> Response:
    """Remove a node permanently. The path has its address or its id."""
    member = call.name("address")
    if not is_node_id(member):
        member = _address(call)
    change = await call.client.remove(member)
    return answers.line(change.text)


async def transfer(call: Call) -> Response:
    """Transfer the leadership to the named voter."""
    if "to" not in call.given:
        raise Problem(400, "the new leader is missing: add ?to=HOST:PORT")
    change = await call.client.transfer(call.given["to"])
    return answers.line(change.text)


async def snapshot(call: Call) -> Response:
    """Take a snapshot on the leader, or on `?node=`. Return the index of its last entry."""
    node = await nodes.chosen(call)
    new_snapshot = await call.client.snapshot(node)
    return answers.line(new_snapshot.index)


def _text_answer(text: str) -> dict[int, Answer | str]:
    """Return the description of a route's only response: status 200, with one line of text."""
    return {200: Answer(text, LINES)}


ROUTES = (
    Route(
        "POST",
        "/queues/{queue}/redrive",
        redrive,
        "move the dead letters in this queue back to their original queues",
        _text_answer("the number of messages moved"),
        (
            Parameter(
                "to",
                str,
                "move the messages to this queue instead; refused if one is a workflow with "
                "stored steps",
                SHORT,
            ),
            Parameter(
                "limit",
                _read_limit,
                "maximum number of messages to move, from the front of the queue",
                _NUMBER,
            ),
            IDS._replace(text="move only the messages with these ids, such as `3,17`"),
        ),
    ),
    Route(
        "PUT",
        "/cluster/members/{address}",
        add,
        "add the node at this address, which must be running with an empty data directory",
        _text_answer("a summary of the change; the node becomes a voter once it has caught up"),
        (Parameter("learner", str, "add the node as a permanent learner, which never votes"),),
    ),
    Route(
        "DELETE",
        "/cluster/members/{address}",
        remove,
        "remove a node permanently; a node id can replace the address",
        _text_answer("a summary of the change"),
    ),
    Route(
        "POST",
        "/cluster/leader",
        transfer,
        "transfer the leadership to another node",
        _text_answer("a summary of the change"),
        (Parameter("to", read_address, "address of the voter that becomes the leader", _ADDRESS),),
    ),
    Route(
        "POST",
        "/cluster/snapshot",
        snapshot,
        "take a snapshot",
        _text_answer("the index of the last log entry in the snapshot"),
        (nodes.NODE,),
    ),
)
