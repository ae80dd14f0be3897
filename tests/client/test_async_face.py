"""The tests of the blocking client, run on AsyncClient: in the suite a choice of them."""

import unittest
from collections.abc import Callable

from raftnet.client.aio import consumer
from tests.client import (
    asyncface,
    test_client,
    test_consuming,
    test_endings,
    test_late,
    test_link,
    test_reaching,
    test_sharing,
    test_watching,
)
from tests.client.asyncface import OnAsyncClient
from tests.support.fakenode import FakeNode
from tests.thorough import only_thorough

tearDownModule = asyncface.end_loop


def briefly(*names: str) -> Callable[[type], type]:
    """The suite leaves these out: they take long, and others are about the same code."""

    def choose(tests: type) -> type:
        for name in names:
            setattr(tests, name, only_thorough(getattr(tests, name)))
        return tests

    return choose


@briefly(
    "test_a_full_disk_is_retried_and_then_told",
    "test_out_of_time_says_what_is_known",
    "test_a_long_wait_outlives_its_leader",
    "test_a_long_wait_is_asked_in_pieces",
    "test_a_stream_reads_no_further_than_may_be_in_flight",
    "test_other_calls_while_a_stream_is_under_way",
    "test_resume_learns_the_outcome",
    "test_pipelined_messages_survive_all_hiccups_in_order",
    "test_after_no_answer_the_client_works_on_in_a_new_session",
)
class ClientTest(OnAsyncClient, test_client.ClientTest):
    module = test_client
    test_reads_do_not_keep_a_session = None  # test_async_client.py has its own
    test_a_long_wait_is_one_request_and_keeps_its_turn = None  # see test_async_dequeues.py


@only_thorough
class LateTest(OnAsyncClient, test_late.LateTest):
    module = test_late


@briefly("test_never_more_than_ten_connections_a_second")
class MappedPortsTest(OnAsyncClient, test_reaching.MappedPortsTest):
    module = test_reaching
    test_it_is_gone_to_directly_once_it_was_met = None  # looks into the client


class ForkTest(OnAsyncClient, test_sharing.ForkTest):
    module = test_sharing


@briefly("test_every_message_reaches_one")
class ThreadsTest(OnAsyncClient, test_sharing.ThreadsTest):
    module = test_sharing
    test_few_connections_are_kept = None  # all calls have one


@only_thorough
class SilenceTest(OnAsyncClient, test_link.TestSilence):
    module = test_link
    # these look into the client
    test_only_what_is_asked_behind_a_request_says_that_it_waits = None
    test_a_living_node_is_waited_for_and_asked_ever_more_rarely = None


@briefly(
    "test_two_that_name_each_other_are_not_asked_without_a_pause",
    "test_one_that_never_knows_a_leader_is_left",
)
class LeavingTest(OnAsyncClient, test_link.TestLeaving):
    module = test_link
    test_an_answer_that_lay_unread_is_no_measure = None  # looks into the client


class MessagesTest(OnAsyncClient, test_consuming.MessagesTest):
    module = test_consuming
    # without a client
    test_it_is_as_plain_as_it_was = None
    test_what_is_no_receipt = None
    test_a_reason_of_any_exception = None


class SettlingTest(OnAsyncClient, test_endings.SettlingTest):
    module = test_consuming
    test_a_pool_learns_how_the_program_settled = None  # a callback would block the event loop


@briefly(
    "test_no_answer_counts_at_the_beginning_only", "test_what_is_settled_in_the_loop_is_left_alone"
)
class LoopTest(OnAsyncClient, test_consuming.LoopTest):
    module = test_consuming
    consumer = consumer
    test_a_message_that_comes_with_the_end_goes_back = None  # looks into the client


@briefly("test_the_time_limit_is_for_the_first_answer")
class WatchingTest(OnAsyncClient, test_watching.AgainstNodes):
    module = test_watching

    def push(self, node: FakeNode, _: int, kind: int, body: bytes) -> None:
        """The ids of requests are others here."""
        for slot in list(self.client.target._links.home.in_flight.values()):
            super().push(node, slot.exchange._request_id, kind, body)


if __name__ == "__main__":
    unittest.main()
