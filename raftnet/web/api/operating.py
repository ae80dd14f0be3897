"""Routes for operators: redrive dead letters, add and remove members, transfer the leadership, and
take snapshots."""

from raftnet.client.values.checks import U64_MAX
from raftnet.input.addresses import read_address
from raftnet.web.api import answers, nodes
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import SHORT, positive
from raftnet.web.api.queues import check_another
from raftnet.web.api.routes import Answer, Parameter, Route
from raftnet.web.api.schemas import LINES
from raftnet.web.http.messages import Problem, Response

_NUMBER = {"type": "integer", "minimum": 1, "maximum": U64_MAX}
_IDS = {"type": "string", "pattern": "^[1-9][0-9]{0,17}(,[1-9][0-9]{0,17}){0,9}$"}
_ADDRESS = {"type": "string", "maxLength": 255}
_number = positive(U64_MAX)


def _ids(text: str) -> list[int]:
    return [_number(each) for each in text.split(",")]


async def redrive(call: Call) -> Response:
    """Redrive all dead letters of a queue, the first few, or the ones with given ids."""
    given = call.given
    check_another(call, given.get("to"))
    ids, limit = given.get("ids"), given.get("limit")
    if ids is not None:
        ids, limit = ids[:limit], None
    moved = await call.queue.redrive(given.get("to", ""), limit, ids)
    return answers.line(int(moved))


def _address(call: Call) -> str:
    return read_address(call.names["address"].decode(errors="replace"))


async def add(call: Call) -> Response:
    """Add a node, without waiting until it has caught up."""
    changed = await call.client.add(_address(call), learner="learner" in call.given, wait=False)
    return answers.line(changed.text)


async def remove(call: Call) -> Response:
    """Remove a node permanently."""
    return answers.line((await call.client.remove(_address(call))).text)


async def transfer(call: Call) -> Response:
    """Transfer the leadership to the named voter."""
    if "to" not in call.given:
        raise Problem(400, "say who is to lead: ?to=HOST:PORT")
    return answers.line((await call.client.transfer(call.given["to"])).text)


async def snapshot(call: Call) -> Response:
    """Take a snapshot on the leader, or on the chosen node."""
    held = await call.client.snapshot(await nodes.chosen(call))
    return answers.line(held.index)


def _line(text: str) -> dict[int, Answer | str]:
    return {200: Answer(text, LINES)}


ROUTES = (
    Route("POST", "/queues/{queue}/redrive", redrive, "send the dead letters in this queue back "
          "to where they came from", _line("how many"),
          (Parameter("to", str, "all to this queue instead", SHORT),
           Parameter("limit", _number, "at most so many, the first", _NUMBER),
           Parameter("ids", _ids, "only the messages with these ids: 3,17", _IDS))),
    Route("PUT", "/cluster/members/{address}", add, "take in the node that runs there and is empty",
          _line("what is done now; it votes once it has caught up"),
          (Parameter("learner", str, "without a vote, for good"),)),
    Route("DELETE", "/cluster/members/{address}", remove, "remove a node for good",
          _line("what was done")),
    Route("POST", "/cluster/leader", transfer, "hand the leadership over", _line("what was done"),
          (Parameter("to", read_address, "to this voter", _ADDRESS),)),
    Route("POST", "/cluster/snapshot", snapshot, "have a snapshot made",
          _line("the log entry up to which it holds everything"),
          (nodes.NODE,)),
)
