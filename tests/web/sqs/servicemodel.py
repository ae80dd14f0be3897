"""A strict comparison of a boto3 client's traffic with botocore's service model of SQS.

botocore ignores unknown members of an answer and converts wrong types, but other SDKs may not. So
the raw JSON is checked here, before botocore parses it.
"""

import base64
import contextlib
import importlib
import json

# AWS returns these for any operation, so the model does not list them.
COMMON_ERRORS = {
    "AccessDenied",
    "IncompleteSignature",
    "InvalidClientTokenId",
    "InvalidParameterValue",
    "MissingAuthenticationToken",
    "MissingParameter",
    "RequestExpired",
    "SerializationException",
    "SignatureDoesNotMatch",
}
# A queue at AWS is never full, so the model has this error only for other operations.
_OWN_ERRORS = {"SendMessage": {"OverLimit"}, "SendMessageBatch": {"OverLimit"}}
_TYPES = {
    "structure": dict,
    "map": dict,
    "list": list,
    "string": str,
    "blob": str,
    "integer": int,
    "long": int,
    "boolean": bool,
}
_NAMESPACE = "com.amazonaws.sqs#"


class ModelCheck:
    """Collects `faults`, and the names of the operations that have `succeeded` or `failed`."""

    def __init__(self):
        session = importlib.import_module("botocore.session").Session()
        self.model = session.get_service_model("sqs")
        self.faults, self.succeeded, self.failed = [], set(), set()
        self._request_faults = self.faults

    def watch(self, client):
        """Check every attempt of the client's calls from now on, and return the client."""
        client.meta.events.register("before-send.sqs", self._check_request)
        client.meta.events.register("before-parse.sqs", self._check_answer)
        return client

    @contextlib.contextmanager
    def invalid_requests(self):
        """Expect a request that violates the model. Its answer is checked as usual."""
        self._request_faults = found = []
        try:
            yield
        finally:
            self._request_faults = self.faults
        assert found, "the model allows this request"

    def _check_request(self, request, event_name, **_):
        operation = self.model.operation_model(event_name.rpartition(".")[2])
        self._request_faults += body_faults(
            request.body, operation.input_shape, f"request {operation.name}"
        )

    def _check_answer(self, operation_model, response_dict, **_):
        name, headers = operation_model.name, response_dict["headers"]
        if headers.get("content-type") != "application/x-amz-json-1.0":
            self.faults.append(f"answer {name}: Content-Type is {headers.get('content-type')}")
        if not headers.get("x-amzn-requestid"):
            self.faults.append(f"answer {name}: x-amzn-RequestId is missing")
        if response_dict["status_code"] == 200:
            self.succeeded.add(name)
            self.faults += body_faults(
                response_dict["body"], operation_model.output_shape, f"answer {name}"
            )
        else:
            self.failed.add(name)
            self.faults += error_faults(response_dict["body"], operation_model)


def error_faults(body, operation):
    """Yield a line for each way in which the body is not an error of this operation."""
    found = json.loads(body)
    allowed = (
        {shape.name for shape in operation.error_shapes}
        | COMMON_ERRORS
        | _OWN_ERRORS.get(operation.name, set())
    )
    if found.get("__type") not in {_NAMESPACE + name for name in allowed}:
        yield f"error of {operation.name}: the model does not allow {found.get('__type')}"
    if set(found) != {"__type", "message"} or type(found["message"]) is not str:
        yield f"error of {operation.name}: it must have only __type and a message: {found}"


def body_faults(body, shape, path):
    """Return a line for each difference between JSON and a shape. Without one, {} is expected."""
    try:
        found = json.loads(body.decode())
    except ValueError as error:
        return [f"{path}: {error}"]
    if shape is None:
        return [] if found == {} else [f"{path}: {found} is not empty"]
    return list(_faults(found, shape, path))


def _faults(value, shape, path):
    if type(value) is not _TYPES[shape.type_name]:
        yield f"{path}: {value!r:.80} is not of the type {shape.type_name}"
    elif shape.type_name == "structure":
        yield from (
            f"{path}: {name} is missing" for name in shape.required_members if name not in value
        )
        for name, member in value.items():
            if name in shape.members:
                yield from _faults(member, shape.members[name], f"{path}.{name}")
            else:
                yield f"{path}: {name} is not a member"
    elif shape.type_name == "map":
        for key, item in value.items():
            yield from _faults(key, shape.key, path)
            yield from _faults(item, shape.value, f"{path}.{key}")
    elif shape.type_name == "list":
        for item in value:
            yield from _faults(item, shape.member, f"{path}[]")
    elif shape.type_name == "blob":
        try:
            base64.b64decode(value, validate=True)
        except ValueError:
            yield f"{path}: {value!r:.80} is not base64"
    elif shape.type_name == "string" and shape.enum and value not in shape.enum:
        yield f"{path}: {value!r:.80} is not in the enum {shape.name}"
