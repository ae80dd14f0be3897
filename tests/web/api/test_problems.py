"""What HTTP says of each error of the library."""

import unittest

from raftnet.client.values.statuses import check_status
from raftnet.errors import (
    ErrorCode,
    MalformedError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
    StateRefusedError,
)
from raftnet.web.api.problems import OF_CODE, OF_STATUS, problem_of
from raftnet.wire import kvcommands, transactions
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation


class ProblemsTest(unittest.TestCase):
    """No error is without a status of its own."""

    def test_all_codes_and_statuses(self) -> None:
        self.assertEqual(set(OF_CODE), set(ErrorCode))
        no_errors = {Status.OK, Status.EMPTY, Status.CANCELLED}
        self.assertEqual(set(OF_STATUS), set(Status) - no_errors)
        for code in ErrorCode:
            problem = problem_of(RefusedError(code, "x"))
            self.assertEqual(problem.more["code"], code.name)
            self.assertEqual("Retry-After" in problem.headers, problem.status == 503, code)

    def test_what_a_node_answers(self) -> None:
        conflict = kvcommands.encode_kv_conflict(7, b"v")
        aborted = transactions.encode_aborted_result(2, Status.FULL, b"messages_max")
        for status, payload, operation, found in (
            (Status.MALFORMED, b"", None, (400, {"code": "MALFORMED"})),
            (Status.UNKNOWN, b"", None, (501, {"code": "UNKNOWN"})),
            (
                Status.LIMIT,
                b"over lease_ms_max",
                None,
                (400, {"code": "LIMIT", "limit": "lease_ms_max"}),
            ),
            (
                Status.LIMIT,
                b"message_bytes_max",
                None,
                (413, {"code": "LIMIT", "limit": "message_bytes_max"}),
            ),
            (Status.REPLY_FULL, b"", None, (400, {"code": "REPLY_FULL"})),
            (Status.STALE, b"", None, (410, {"code": "STALE"})),
            (Status.FULL, b"bytes_max", None, (409, {"code": "FULL", "limit": "max_bytes"})),
            (Status.IN_USE, b"", None, (409, {"code": "IN_USE"})),
            (Status.CONFLICT, conflict, None, (412, {"code": "CONFLICT", "version": 7})),
            (
                Status.CONFLICT,
                transactions.encode_conflict_result(3),
                Operation.TRANSACT,
                (409, {"code": "CONFLICT", "position": 3}),
            ),
            (
                Status.ABORTED,
                aborted,
                Operation.EXECUTE,
                (409, {"code": "FULL", "position": 2, "limit": "max_messages"}),
            ),
        ):
            with self.assertRaises(RefusedError) as raised:
                check_status(status, payload, operation)
            problem = problem_of(raised.exception)
            self.assertEqual((problem.status, problem.more), found, status)

    def test_the_others(self) -> None:
        for error, status, word in (
            (NoAnswerError("no answer", True), 503, "retry later"),
            (NoAnswerError("no answer", False), 504, "Idempotency-Key"),
            (MalformedError("x"), 400, "x"),
            (RaftnetError("x"), 500, "x"),
        ):
            problem = problem_of(error)
            self.assertEqual(problem.status, status)
            self.assertIn(word, str(problem))
            self.assertEqual(problem.more.get("outcome"), "unknown" if status == 504 else None)

    def test_a_status_of_a_newer_node(self) -> None:
        problem = problem_of(StateRefusedError(99, "x"))
        self.assertEqual((problem.status, problem.more["code"]), (409, "99"))


if __name__ == "__main__":
    unittest.main()
