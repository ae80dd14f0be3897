"""From a leader's state to the lines of `why`, the dashboard and the metrics: the shared limits,
and the queues that use the most of a resource that is short."""

import unittest
from dataclasses import fields
from unittest import mock

from raftnet.client.core.endpoint import endpoint_of
from raftnet.config import Config, MachineConfig
from raftnet.node.serving import figures, largestkeys, queuepages
from raftnet.report import why
from raftnet.report.clusterview import Finding, Look
from raftnet.web.dashboard.sentences import finding_object
from raftnet.web.metrics.scraper import _pieces
from raftnet.web.metrics.table import Scrape
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    queuecommands,
    schedules,
    tokens,
    topics,
)
from raftnet.wire.memory import MemoryUse
from raftnet.wire.statistics import (
    Limit,
    Statistics,
    Table,
    decode_statistics,
    encode_statistics_reply,
)
from tests.node.serving.test_statistics import StatisticsCase
from tests.report.test_why import Play

FULL = {"h:1": MemoryUse(95, 100, True)}
# These limits apply to one request, command, message, topic or entry.
NOT_SHARED = {
    "expiries_per_entry_max",
    "execute_operations_max",
    "dequeue_count_max",
    "wait_ms_max",
    "listings_per_request_max",
    "lease_ms_max",
    "receipts_per_command_max",
    "delay_ms_max",
    "ttl_ms_max",
    "history_max",
    "history_text_bytes_max",
    "conditions_max",
    "purge_count_max",
    "overflow_extra_max",
    "redrive_count_max",
    "shown_count_max",
    "page_work_max",
    "ids_per_command_max",
    "list_count_max",
    "served_per_entry_max",
    "subscribers_max",
    "copies_per_request_max",
    "schedule_message_bytes_max",
}


class WhyCase(StatisticsCase):
    """A node with small limits, as the leader of three nodes."""

    config = Config(machine=MachineConfig(dedup_ids_max=20, schedules_max=20, subscriptions_max=20))

    def setUp(self) -> None:
        super().setUp()
        self.nodes.run_until(lambda: self.leader.state.machine.state_version >= 4)
        self.play = Play()
        self.hidden = ""  # a table that the leader does not know
        self.more: list[Table] = []

    def look(self, **changes: object) -> Look:
        """Return the look of `why`, after its request for the leader's queues."""

        def answer(_endpoint: object, _kind: int, body: bytes, *_: object) -> bytes:
            tables = self.ask(decode_statistics(body)).tables
            return encode_statistics_reply(
                Statistics(
                    "h:1",
                    "1",
                    [*(table for table in tables if table.name != self.hidden), *self.more],
                )
            )

        told = self.ask()
        look = self.play.look()._replace(statistics={"h:1": told}, limits={"h:1": told.limits})
        with mock.patch.object(why, "ask_node", answer):
            return why.with_queue_notes(look._replace(**changes), endpoint_of("h:1"), 1.0)

    def found(self, kind: str, **changes: object) -> list[Finding]:
        return [each for each in why.explain(self.look(**changes)) if each.kind == kind]

    def send(self, queue: bytes, count: int, size: int = 0, **options: object) -> None:
        self.execute(jobs.encode_send(jobs.Send(queue, [b"x" * size] * count)._replace(**options)))

    def remember(self, queue: bytes, count: int) -> None:
        """Leave so many deduplication ids in an empty queue."""
        self.send(queue, count, dedup_ids=[b"%d" % number for number in range(count)])
        self.execute(commands.encode_dequeue(queue, count))


class SharedLimitsTest(WhyCase):
    def test_schedules_subscriptions_and_tokens(self) -> None:
        self.enterContext(mock.patch.object(figures, "TOKENS_MAX", 20, create=True))
        for things, advice, command in (
            (
                "schedules",
                "`unschedule`",
                lambda name: schedules.encode_schedule(
                    schedules.Schedule(b"q", name.encode(), b"every 86400s", b"UTC")
                ),
            ),
            (
                "subscriptions",
                "`unsubscribe`",
                lambda name: topics.encode_subscribe(name.encode(), b"topic"),
            ),
            ("tokens", "`token revoke`", lambda name: tokens.encode_token_put(name, 1, b"", 0, 1)),
        ):
            with self.subTest(things):
                for number in range(18):
                    self.execute(command(f"n{number}"))
                self.assertEqual(self.found("limit_near"), [])
                self.execute(command("n18"))
                (near,) = self.found("limit_near")
                self.assertEqual(
                    near.text,
                    f"19 of 20 {things} are used ({things}_max); at the "
                    f"limit, new {things} are refused",
                )
                self.execute(command("n19"))
                (reached,) = [each for each in self.found("limit_reached") if things in each.text]
                self.assertIn(f"now new {things} are refused", reached.text)
                self.assertIn(advice, reached.advice)

    def test_every_shared_limit_is_reported(self) -> None:
        limits = {field.name for field in fields(MachineConfig) if field.name.endswith("_max")}
        # Further closed sessions count as open ones, so that limit refuses nothing itself.
        self.assertEqual(
            limits - NOT_SHARED - {limit.name for limit in self.ask().limits},
            {"closed_sessions_max"},
        )

    def test_the_metrics_have_the_limits(self) -> None:
        self.remember(b"q", 3)
        told = self.ask()
        lines = "".join(_pieces(Scrape([told], [], {}))).splitlines()
        for name, value in (("used", 3), ("maximum", 20)):
            self.assertIn(
                f'raftnet_limit_{name}{{node="{told.address}",limit="dedup_ids_max"}} {value}',
                lines,
            )


class DeduplicationTest(WhyCase):
    def test_the_queues_with_the_most_ids_are_named_near_the_limit(self) -> None:
        self.enterContext(mock.patch.object(queuepages, "QUEUES_A_STEP", 2))
        for queue, count in ((b"a", 1), (b"shop orders", 12), (b"b", 2), (b"c", 3)):
            self.send(queue + b" backlog", 100)
            self.remember(queue, count)
        self.assertEqual(self.found("most_dedup_ids"), [])
        self.remember(b"d", 1)
        (named,) = self.found("most_dedup_ids")
        self.assertEqual(
            named.line,
            'the queues with the most deduplication ids: "shop orders" '
            "(12), c (3), b (2). Free ids with a shorter window: `configure -q "
            "'shop orders' --dedup-window DURATION`",
        )
        self.assertFalse(named.wrong)

    def test_the_status_that_every_token_can_read_names_no_queue(self) -> None:
        self.remember(b"payroll", 20)
        self.assertIn("payroll", self.found("most_dedup_ids")[0].text)
        self.leader.replica.figures.look()
        note = self.leader.replica.reads.status().note
        self.assertIn("dedup_ids_max", note)
        self.assertNotIn("payroll", note)
        self.assertEqual(self.found("most_dedup_ids", statistics={}), [])

    def test_a_name_stays_text(self) -> None:
        self.remember(b"\x1b[2J\n: python3 node.py x", 20)
        (named,) = self.found("most_dedup_ids")
        self.assertTrue((named.text + named.advice).isprintable())
        steps = finding_object(named)["steps"]
        self.assertIn("python3 node.py", steps[0][0])
        self.assertEqual([command for _, command in steps], [None, None])


class LargestTest(WhyCase):
    def names(self, **changes: object) -> list[str]:
        (named,) = self.found("largest_queues", **changes)
        return [part.split()[-1] for part in named.text.split(" (")[:-1]]

    def test_messages_in_every_state_count_and_so_do_tiny_ones(self) -> None:
        self.send(b"small", 10, 10)
        self.send(b"grouped", 1_000, 100, group=b"g")
        self.send(b"delayed", 400, 1_000, delay_ms=60_000)
        self.send(b"tiny", 1_000)
        self.assertEqual(self.found("largest_queues"), [])
        self.assertEqual(self.names(memory=FULL), ["grouped", "delayed", "tiny"])
        self.send(b"leased", 500)
        self.execute(
            queuecommands.encode_lease(b"leased", 60_000, 500), kvcommands.encode_kv_put(b"k", b"")
        )
        (named,) = self.found("largest_queues", memory={"h:2": MemoryUse(80, 100, False)})
        self.assertRegex(
            named.line,
            r"^the queues that use the most memory: grouped \(about 5\S+K"
            r", 1,?000 messages\), leased .*; the cluster also has 1 key\. "
            ".*`describe -q grouped`$",
        )
        self.assertIn("grouped", finding_object(named)["steps"][0][0])

    def test_paged_bodies_count_for_the_disk_but_not_for_memory(self) -> None:
        self.send(b"paged", 10, 100_000)
        self.send(b"grouped", 10, 10_000, group=b"g")
        self.send(b"small", 30, 100)
        self.assertEqual(self.names(memory=FULL), ["small", "grouped", "paged"])
        self.assertEqual(
            self.names(limits={"h:2": [Limit("disk", 95, 100)]}), ["paged", "grouped", "small"]
        )
        self.more = [Table("short_disk", ("free", "needed", "nodes"), [(b"h:2", (1, 2, 1))])]
        self.assertEqual(self.names(), ["paged", "grouped", "small"])

    def test_no_queue_is_named_if_none_holds_anything(self) -> None:
        self.execute(queuecommands.encode_configure(b"q", {queuecommands.Setting.TTL_MS: 1}))
        self.assertEqual(self.found("largest_queues", memory=FULL), [])
        self.send(b"other", 1)
        self.assertEqual(self.names(memory=FULL), ["other"])


class KeysTest(WhyCase):
    def put(self, prefix: bytes, count: int, value: bytes) -> None:
        self.execute(
            *(kvcommands.encode_kv_put(b"%b%d" % (prefix, n), value, 600_000) for n in range(count))
        )

    def largest(self, **changes: object) -> dict[str, Finding]:
        return {
            each.kind.removeprefix("largest_"): each
            for each in why.explain(self.look(**{"memory": FULL} | changes))
            if each.kind.startswith("largest_")
        }

    def test_results_are_named_and_a_small_queue_is_not(self) -> None:
        self.send(b"shop", 1, keep_ms=1)
        self.put(b"shop/mail/jobs/", 900, b"done")
        self.assertEqual(self.largest(memory={}), {})
        for changes in (
            {},
            *(
                {"memory": {}, "limits": {"h:2": [Limit(name, 95, 100)]}}
                for name in ("disk", "keys_max")
            ),
        ):
            (found,) = self.largest(**changes).values()
            self.assertRegex(
                found.line,
                r"results .* shop/mail/jobs/ \(\S+K, 900 keys\).*`keep`"
                ".*`kv delete --prefix shop/mail/jobs/`",
            )
        self.assertRegex(str(finding_object(found)["steps"]), "shop/mail/jobs/.* keep.*kv delete")
        self.hidden = "result_keys"
        self.assertEqual(self.largest(memory={"h:1": MemoryUse(10**8, 10**8, True)}), {})

    def test_each_kind_is_reported_in_order_of_size_even_without_a_queue(self) -> None:
        self.put(b"q/django/", 10, bytes(3_000))
        self.put(b"q/steps/1/p", 10, bytes(4_000))
        self.put(b"-\x1b `x`:", 10, bytes(5_000))
        found = self.largest()
        self.assertEqual(list(found), ["keys", "steps", "results"])
        self.assertIn(r"`kv delete --prefix -- $'-\033 \140x\140:'`", found["keys"].advice)
        self.assertTrue(found["keys"].line.isprintable())
        self.assertNotIn("kv delete", found["steps"].advice)
        self.send(b"q", 900, keep_ms=1)
        self.assertEqual(list(self.largest()), ["queues"])

    def test_a_small_prefix_is_not_offered_for_deletion(self) -> None:
        self.put(b"cache/", 100, bytes(1_000))
        self.put(b"settings/", 3, b"")
        self.assertRegex(self.largest()["keys"].text, r"prefixes: cache/ \(\S+ 100 keys\)$")

    def test_ids_are_not_blamed_on_messages(self) -> None:
        self.send(b"q", 15, dedup_ids=[b"%d" % n for n in range(15)])
        self.execute(commands.encode_dequeue(b"q", 14))
        self.assertEqual((self.largest(), len(self.found("most_dedup_ids", memory=FULL))), ({}, 1))

    def test_a_sample_represents_all_keys(self) -> None:
        self.put(b"a/", 900, b"")
        self.put(b"user", 300, b"")
        with mock.patch.object(largestkeys, "SAMPLE_MAX", 121):
            self.assertRegex(self.largest()["keys"].text, r"a/ .*, 900 keys\), user .*, 300 keys")


if __name__ == "__main__":
    unittest.main()
