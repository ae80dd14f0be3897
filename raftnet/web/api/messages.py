"""Routes for single messages: listing, searching, cancelling and promoting them."""

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.values.messages import IdOutcomes
from raftnet.config import MachineConfig
from raftnet.report.jsonforms import id_outcome_objects
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import IDS
from raftnet.web.api.routes import IDEMPOTENCY_KEY, Answer, Route
from raftnet.web.api.schemas import LINES, as_json, ref
from raftnet.web.http.messages import Problem, Response
from raftnet.wire.commands import Status

_IDS_MAX = MachineConfig().ids_per_command_max
_NAMED = 10                 # failed ids in the text of an error
_REASONS = {"unknown": "is not in this queue", "leased": "is leased", "ready": "is already ready",
            "behind": "is waiting for its turn in a group"}


async def cancel(call: Call) -> Response:
    """Remove the messages that are not leased."""
    queue, ids = await _selection(call)
    return _outcomes(call, await queue.cancel(ids), "cancelled")


async def promote(call: Call) -> Response:
    """Make delayed messages ready."""
    queue, ids = await _selection(call)
    return _outcomes(call, await queue.promote(ids), "promoted")


async def _selection(call: Call) -> tuple[AsyncQueue, list[int]]:
    """Return the queue and the ids of a cancel or promote, which must fit in one command."""
    ids = list(dict.fromkeys(call.given.get("ids", ())))
    if not ids:
        raise Problem(400, "the message ids are missing: add ?ids=3,17")
    if len(ids) > _IDS_MAX:
        raise Problem(400, f"there are {len(ids)} ids, but the maximum is {_IDS_MAX}: split them "
                      "over several requests", code=Status.LIMIT.name, limit="ids_per_command_max")
    if call.has_key:
        # A stored reply has no ids. With other ids, the key must not get that reply.
        path = f"{call.request.path}/{','.join(map(str, ids))}"
        call.client = call.service.once.client_of(call.request._replace(path=path))
    await call.service.acks.settled()
    return call.queue, ids


def _outcomes(call: Call, outcomes: IdOutcomes, done: str) -> Response:
    """Return the outcome for each id. Raises Problem, with the outcomes, unless all succeeded."""
    if failed := outcomes.failed:
        reasons = ", ".join([f"message {number} {_REASONS[outcomes[number]]}"
                             for number in failed[:_NAMED]])
        raise Problem(409, f"{reasons}; {len(outcomes) - len(failed)} of {len(outcomes)} {done}",
                      code=Status.WRONG_STATE.name, outcomes=id_outcome_objects(outcomes))
    if call.wants_json:
        return answers.document({"outcomes": id_outcome_objects(outcomes)})
    return answers.line("\n".join([f"{number} {word}" for number, word in outcomes.items()]))


def _changed(done: str) -> dict[int, Answer | str]:
    return {200: Answer(f"all were {done}: one line per message, with its id and outcome",
                        LINES | as_json(ref("IdOutcomes"))),
            409: f"not all were {done}; `outcomes` has the outcome for each id"}


_KEY = (IDEMPOTENCY_KEY,)
_IDS = IDS._replace(text=f"the ids of 1 to {_IDS_MAX} messages, such as `3,17`")
ROUTES = (
    Route("POST", "/queues/{queue}/cancel", cancel, "delete messages that are not leased",
          _changed("cancelled"), (_IDS,), _KEY),
    Route("POST", "/queues/{queue}/promote", promote, "make delayed messages ready now",
          _changed("promoted"), (_IDS,), _KEY),
)
