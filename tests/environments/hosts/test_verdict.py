"""The verdict reports each kind of problem, and accepts what an injected fault may cause."""

import unittest
from collections import Counter

from tests.environments.hosts import verdict
from tests.environments.hosts.load import SENDERS, Answer
from tests.environments.hosts.table import HOSTS

IMPORTED = [f"import-{sender}" for sender in SENDERS]


def answer(action, mark="a", **fields):
    return Answer(action, mark, sent_at=1, ended_at=2, pid=7, import_mark="import")._replace(
        **fields
    )


def holder(start, end, number):
    return answer("lock", result={"start": start, "end": end, "number": number})


class VerdictTest(unittest.TestCase):
    def problems(self, *answers, stored=IMPORTED, faults=()):
        return "\n".join(verdict.problems(HOSTS["uwsgi"], answers, Counter(stored), faults))

    def test_right_answers_are_no_problem(self):
        self.assertEqual(
            self.problems(
                answer("send_by_app"),
                answer("read", result="a"),
                holder(3, 4, 9),
                holder(1, 2, 8),
                stored=[*IMPORTED, "a"],
            ),
            "",
        )

    def test_a_confirmed_message_must_be_stored(self):
        self.assertIn("1 confirmed messages are lost", self.problems(answer("send_by_app")))
        self.assertIn(
            "1 confirmed messages are lost",
            self.problems(answer("read", result="a"), stored=IMPORTED[1:]),
        )

    def test_a_request_may_fail_during_a_fault_but_is_never_stored_twice(self):
        failed, faults = answer("send_by_app", error="timeout"), [verdict.Fault(1.5, 3)]
        self.assertEqual(self.problems(failed, faults=faults), "")
        self.assertEqual(self.problems(failed, faults=faults, stored=["a"]), "")
        self.assertIn("more than once", self.problems(failed, faults=faults, stored=["a", "a"]))
        self.assertIn("failed with timeout", self.problems(failed, faults=[verdict.Fault(3, 4)]))

    def test_a_read_must_return_its_own_value(self):
        self.assertIn("b instead of a", self.problems(answer("read_async", result="b")))

    def test_locks_must_exclude(self):
        self.assertIn("overlapped", self.problems(holder(1, 3, 8), holder(2, 4, 9)))
        self.assertIn("did not rise", self.problems(holder(1, 2, 8), holder(3, 4, 8)))
        self.assertIn("parent's lock", self.problems(answer("keep", holds_inherited_lock=True)))

    def test_a_host_that_preloads_must_import_once(self):
        self.assertIn(
            "after its fork", self.problems(answer("keep"), answer("keep", import_mark="another"))
        )


if __name__ == "__main__":
    unittest.main()
