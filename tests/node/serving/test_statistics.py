"""STATISTICS: what a node tells of itself, how near its limits are, and pages of queues."""

import itertools
import re
import unittest
from types import SimpleNamespace

from raftnet.config import Config, GatewayConfig, MachineConfig, MemoryConfig
from raftnet.errors import ErrorCode
from raftnet.node.ports import ServerNumbers
from raftnet.node.serving.queuepages import QUEUES_A_STEP
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    queuecommands,
    queueresults,
    requests,
    schedules,
    topics,
)
from raftnet.wire.durations import Durations
from raftnet.wire.frames import Kind
from raftnet.wire.statistics import (
    NO_QUEUES,
    QUEUE_COLUMNS,
    Limit,
    Page,
    Statistics,
    decode_statistics_reply,
    encode_statistics,
)
from raftnet.wire.text.limits import DISK, MEMORY
from tests.node.test_applying_beside import Later
from tests.support.replicas import STEP_MS, Node, Nodes, ReplicaCase
from tests.wire.document import DOCUMENT
from tests.wire.shardsamples import TWO_SHARDS

A, B, C = "a:1", "b:1", "c:1"
SESSION = b"s" * 16


def names_under(heading: str) -> set[str]:
    """Those in the first column of a table of the manual."""
    return {
        name
        for row in DOCUMENT.tables[heading][0]
        for name in re.findall(r"`([\w.]+)`", row["name"])
    }


class StatisticsCase(ReplicaCase):
    """Some founders; a test sets `config` before."""

    config: Config | None = None
    addresses: tuple[str, ...] = (A,)

    def setUp(self):
        self.nodes = Nodes(config=self.config)
        self.nodes.founders(*self.addresses)
        self.nodes.run_until(self.nodes.settled)
        self.leader = self.nodes.serving()
        self.sequence = 0

    def ask(self, page: Page = NO_QUEUES, node: Node | None = None) -> Statistics:
        kind, body = self.nodes.answer_to(
            node or self.leader, Kind.STATISTICS, encode_statistics(page)
        )
        self.assertEqual(kind, Kind.STATISTICS_REPLY, body)
        return decode_statistics_reply(body)

    def execute(self, *pieces: bytes, wait: bool = False) -> None:
        """One request of a session that lives on."""
        first = self.sequence + 1
        self.sequence += len(pieces)
        body = requests.encode_request(SESSION, first, first - 1, list(pieces))
        if wait:
            self.nodes.ask(self.leader, Kind.REQUEST, body)
            self.nodes.run_until(lambda: self.leader.state.machine.executor.waits.pending)
        else:
            self.assertEqual(self.nodes.answer_to(self.leader, Kind.REQUEST, body)[0], Kind.REPLY)


class NumbersTest(StatisticsCase):
    """Of three nodes."""

    addresses = (A, B, C)

    def test_counters_and_gauges(self):
        self.execute(commands.encode_enqueue(b"q", [b"a", b"b"]))
        self.execute(queuecommands.encode_lease(b"q", 60_000), kvcommands.encode_kv_put(b"k", b"v"))
        read = requests.encode_read(False, commands.encode_size(b"q"))
        self.nodes.answer_to(self.leader, Kind.READ, read)
        self.nodes.run_until(self.nodes.settled)
        told = self.ask()
        numbers, status = told.numbers, self.leader.replica.reads.status()
        self.assertEqual((told.address, told.version), (status.address, status.version))
        for name in (
            "term",
            "last_index",
            "stable_index",
            "commit_index",
            "applied_index",
            "log_bytes",
        ):
            self.assertEqual(numbers[name], getattr(status, name), name)
        self.assertEqual(
            [
                numbers[name]
                for name in (
                    "requests_executed",
                    "requests_pending",
                    "reads_answered",
                    "queues",
                    "last_message_id",
                    "last_delivery",
                    "key_changes",
                    "is_leader",
                    "has_leader",
                    "leader_changes",
                    "voted_for",
                )
            ],
            [2, 0, 1, 1, 2, 1, 1, 1, 1, 1, self.leader.state.node_id],
        )
        self.assertEqual(told.queues, [])

    def test_refusals_are_counted_by_their_reason(self):
        follower = next(n for n in self.nodes.alive() if n is not self.leader)
        for _ in range(3):
            self.nodes.enqueue(follower, b"x")
        self.nodes.answer_to(self.leader, Kind.REQUEST, b"short")
        self.assertEqual(self.ask(node=follower).numbers["refused_not_leader"], 3)
        self.assertEqual(self.ask().numbers["refused_bad_request"], 1)

    def test_a_new_leader(self):
        self.nodes.kill(self.leader.begin.address)
        self.nodes.run_until(lambda: self.nodes.serving() is not None)
        for node in self.nodes.alive():
            self.nodes.run_until(lambda node=node: node.state.raft.leader_id)
            self.assertEqual(self.ask(node=node).numbers["leader_changes"], 2)
        leader = self.nodes.serving()
        before = self.ask(node=leader).numbers
        for _ in range(100):
            self.nodes.step()
        after = self.ask(node=leader).numbers
        for name in ("leader_known_ms", "replicated_ms", "uptime_ms"):
            self.assertGreaterEqual(after[name], before[name] + 100 * STEP_MS, name)
        self.assertLess(after["leader_known_ms"], after["uptime_ms"])

    def test_peers(self):
        away = next(n for n in self.nodes.alive() if n is not self.leader)
        self.nodes.kill(away.begin.address)
        self.nodes.enqueue(self.leader, b"x")
        for _ in range(100):
            self.nodes.step()
        peers = {peer.address: peer for peer in self.ask().peers}
        self.assertEqual(set(peers), {A, B, C} - {self.leader.begin.address})
        last = self.leader.state.raft.log.last_index
        gone = peers.pop(away.begin.address)
        (there,) = peers.values()
        self.assertEqual(
            (there.match_index, there.next_index, there.lag, there.reachable),
            (last, last + 1, 0, 1),
        )
        self.assertEqual((gone.lag, gone.reachable), (last - gone.match_index, 0))
        self.assertGreater(gone.lag, 0)
        self.assertGreater(gone.silent_ms, 1_000)
        other = next(n for n in self.nodes.alive() if n is not self.leader)
        for peer in self.ask(node=other).peers:
            self.assertEqual((peer.match_index, peer.next_index, peer.lag), (None, None, None))

    def test_commits_and_how_long_they_took(self):
        self.nodes.enqueue(self.leader, b"x")
        for node in self.nodes.alive():
            node.disk_slow = True
        self.nodes.answers = []
        self.nodes.ask(
            self.leader,
            Kind.REQUEST,
            requests.encode_request(
                requests.NO_SESSION, 1, 0, [commands.encode_enqueue(b"q", [b"x"])]
            ),
        )
        for _ in range(5):
            self.nodes.step(30)
        for node in self.nodes.alive():
            node.disk_slow = False
        self.nodes.run_until(lambda: self.nodes.answers)
        row = self.ask().rows("durations")[b"commit"]
        self.assertEqual(row["count"], self.leader.replica.gateway.commits.count)
        self.assertGreaterEqual(row["total_us"], 150_000)
        slow = row["count"] - row["up_to_100_ms"]
        self.assertEqual((slow, row["up_to_500_ms"]), (1, row["count"]))

    def test_the_names_are_those_of_the_manual(self):
        syncs = Durations(1_000_000)
        for node in self.nodes.alive():
            node.replica.figures._ask_server = lambda: ServerNumbers(
                1, 2, 3, 4, 5, 6, syncs, disk_size_bytes=7
            )
        self.nodes.answer_to(self.leader, Kind.REQUEST, b"short")
        self.leader.replica.state.machine.shards.set_map(1, TWO_SHARDS)
        told = self.ask(Page(1))
        found = {"refused_..." if name.startswith("refused_") else name for name in told.numbers}
        self.assertEqual(found, names_under("Node statistics"))
        self.assertEqual(
            {limit.name for limit in told.limits}, names_under("Reported limits") - {MEMORY}
        )
        for row in DOCUMENT.tables["Statistics tables"][0]:
            (table,) = [each for each in told.tables if f"`{each.name}`" == row["table"]]
            for name in re.findall(r"`(\w+)`", row["columns"]):
                self.assertIn(name, table.columns)
            if table.name in ("peers", "limits"):
                self.assertEqual(re.findall(r"`(\w+)`", row["columns"]), list(table.columns))
        columns = [
            name
            for row in DOCUMENT.tables["Queue statistics"][0]
            for name in re.findall(r"`(\w+)`", row["name"])
        ]
        (queues,) = [each for each in told.tables if each.name == "queues"]
        self.assertEqual(columns, list(queues.columns))


class LimitsTest(StatisticsCase):
    """One node with small limits, of which more and more is used."""

    config = Config(
        machine=MachineConfig(
            sessions_max=10,
            waiters_max=1,
            leases_max=10,
            keys_max=10,
            settings_max=10,
            dedup_ids_max=10,
            kept_reply_bytes_max=1_000_000,
        ),
        gateway=GatewayConfig(watches_max=10),
        memory=MemoryConfig(limit_bytes=1_000_000),
    )

    def limits(self) -> dict[str, Limit]:
        return {limit.name: limit for limit in self.ask().limits}

    def test_how_near_each_is(self):
        self.assertEqual(
            {name: limit.used for name, limit in self.limits().items()},
            dict.fromkeys(
                (
                    "sessions_max",
                    "kept_reply_bytes_max",
                    "waiters_max",
                    "leases_max",
                    "settings_max",
                    "dedup_ids_max",
                    "keys_max",
                    "watches_max",
                    "lock_waiters_max",
                    "waiting_bytes_max",
                    "reads_waiting_max",
                    "subscriptions_max",
                    "schedules_max",
                    "tokens_max",
                ),
                0,
            )
            | {MEMORY: 1},
        )
        self.execute(
            queuecommands.encode_configure(b"q", {7: 60_000}),
            queuecommands.encode_enqueue_with(b"q", [b"a", b"b"], dedup_ids=[b"1", b"2"]),
        )
        self.execute(
            queuecommands.encode_lease(b"q", 60_000, 2),
            *[kvcommands.encode_kv_put(b"k%d" % n, b"") for n in range(3)],
        )
        self.execute(commands.encode_dequeue(b"q", 1, 60_000), wait=True)
        found = self.limits()
        self.assertEqual(
            [
                found[name][1:]
                for name in (
                    "sessions_max",
                    "waiters_max",
                    "leases_max",
                    "settings_max",
                    "dedup_ids_max",
                    "keys_max",
                )
            ],
            [(1, 10), (1, 1), (2, 10), (1, 10), (2, 10), (3, 10)],
        )
        self.assertEqual(
            found["kept_reply_bytes_max"].used, self.leader.state.machine.sessions.kept_bytes
        )

    def test_the_status_names_those_that_are_nearly_used_up(self):
        for number in range(10):
            self.execute(kvcommands.encode_kv_put(b"k%d" % number, b""))
            for _ in range(50):
                self.nodes.step()
            expected = (
                ""
                if number < 9
                else (
                    "10 of 10 keys are used (keys_max); now new keys are refused: delete unused "
                    "keys, or set a time to live on them"
                )
            )
            self.assertEqual(self.leader.replica.reads.status().note, expected)

    def test_disk_and_connections(self):
        free = 1_000_000_000
        self.leader.replica.figures._ask_server = lambda: ServerNumbers(
            95, 100, 2, 5, 10, free, Durations(1_000_000)
        )
        found = self.limits()
        self.assertEqual(found["connections_max"][1:], (95, 100))
        self.assertEqual(found["buffer_bytes_max"][1:], (5, 10))
        self.assertEqual(found[DISK].maximum - found[DISK].used, free)
        self.leader.replica.figures.look()
        self.assertIn("95 of 100 connection slots are used", self.leader.state.limits_note)
        self.assertNotIn("disk", self.leader.state.limits_note)
        free = 1_000_000
        self.leader.replica.figures.look()
        self.assertIn("1.0 MB of disk space are free (disk)", self.leader.state.limits_note)


class QueuesTest(StatisticsCase):
    """Pages of queues."""

    def setUp(self):
        super().setUp()
        self.execute(
            commands.encode_enqueue(b"few", [b"long message"]),
            commands.encode_enqueue(b"many", [b"x"] * 5),
            commands.encode_enqueue(b"leased", [b"y"] * 4),
            queuecommands.encode_enqueue_with(b"late", [b"z"] * 3, delay_ms=60_000),
            queuecommands.encode_configure(b"bad", {2: 1}),
            commands.encode_enqueue(b"bad", [b"b"] * 2),
        )
        self.execute(queuecommands.encode_lease(b"leased", 60_000, 3))
        self.execute(queuecommands.encode_lease(b"bad", 60_000, 2))
        deliveries = self.leader.state.machine.executor.leases.by_delivery.values()
        self.execute(
            queuecommands.encode_nack(
                [
                    (lease.message.id, lease.delivery)
                    for lease in deliveries
                    if lease.queue == b"bad"
                ]
            )
        )
        self.execute(commands.encode_dequeue(b"idle", 1, 60_000), wait=True)

    def names(self, page: Page) -> list[str]:
        return [queue.name for queue in self.ask(page).queues]

    def test_all_counts_as_DESCRIBE_has_them(self):
        told = self.ask(Page(100))
        self.assertEqual(
            [queue.name for queue in told.queues],
            ["bad", "bad.dead", "few", "idle", "late", "leased", "many"],
        )
        for queue in told.queues:
            _, payload = self.leader.state.machine.read(
                queuecommands.encode_describe(queue.name.encode())
            )
            found = queueresults.decode_describe_result(payload)
            self.assertEqual(
                queue[1:6],
                (found.ready, found.ready_bytes, found.leased, found.delayed, found.waiting),
                queue.name,
            )
        self.assertEqual([queue.dead_letters for queue in told.queues], [2, 0, 0, 0, 0, 0, 0])
        self.assertEqual(
            told.all_queues,
            {"queues": 7, "dead_ready": 2, "other_dead_ready": 0}
            | {
                column: sum(getattr(queue, column) for queue in told.queues)
                for column in QUEUE_COLUMNS
                if column not in ("dead_letters", "oldest_ready_ms")
            },
        )

    def test_sorted_by_each_column(self):
        for order, first in (
            ("ready", ["many", "bad.dead", "few", "leased", "bad"]),
            ("ready_bytes", ["few", "many", "bad.dead", "leased", "bad"]),
            ("leased", ["leased", "bad"]),
            ("delayed", ["late", "bad"]),
            ("waiting", ["idle", "bad"]),
            ("dead_letters", ["bad", "bad.dead"]),
            ("enqueued", ["many", "leased", "late"]),
            ("oldest_ready_ms", ["bad.dead", "few", "leased", "many", "bad"]),
        ):
            with self.subTest(order):
                self.assertEqual(self.names(Page(len(first), order=order)), first)

    def test_which_are_wanted(self):
        for page, names in (
            (Page(9, prefix=b"le"), ["leased"]),
            (Page(9, part=b"a"), ["bad", "bad.dead", "late", "leased", "many"]),
            (Page(9, True), ["bad.dead", "few", "leased", "many"]),
            (Page(9, True, "ready", b"", b"ea"), ["bad.dead", "leased"]),
            (Page(9, prefix=b"nothing"), []),
        ):
            with self.subTest(page):
                told = self.ask(page)
                self.assertEqual([queue.name for queue in told.queues], names)
                self.assertEqual(told.all_queues["queues"], len(names))

    def test_page_after_page(self):
        for order in ("", *QUEUE_COLUMNS):
            with self.subTest(order):
                found, after = [], ("", 0)
                for _ in range(4):
                    page = self.ask(
                        Page(2, order=order, after=after[0].encode(), after_number=after[1])
                    ).queues
                    found += page
                    after = page[-1].name, getattr(page[-1], order) if order else 0
                self.assertEqual(
                    [queue.name for queue in found], self.names(Page(100, order=order))
                )
                self.assertEqual(len(found), 7)

    def test_the_oldest_message_grows_older(self):
        ages = []
        for _ in range(2):
            ages.append({queue.name: queue.oldest_ready_ms for queue in self.ask(Page(9)).queues})
            for _ in range(50):
                self.nodes.step()
        self.assertEqual((ages[1]["late"], ages[1]["idle"]), (0, 0))
        self.assertGreaterEqual(ages[1]["few"] - ages[0]["few"], 50 * STEP_MS)

    def test_events_begin_with_the_process(self):
        self.execute(commands.encode_dequeue(b"few"))
        self.assertEqual(self.ask(Page(9)).all_queues["acknowledged"], 1)
        self.nodes.kill(A)
        self.nodes.revive(A)
        self.nodes.run_until(self.nodes.settled)
        for enqueued in (0, 2, 4):
            told = self.ask(Page(9, prefix=b"m"))
            self.assertEqual(
                [(queue.ready, queue.enqueued, queue.delivered) for queue in told.queues],
                [(5 + enqueued, enqueued, 0)],
            )
            self.assertEqual(self.ask(Page(9)).all_queues["enqueued"], enqueued)
            self.nodes.answer_to(
                self.leader,
                Kind.REQUEST,
                requests.encode_request(
                    requests.NO_SESSION, 1, 0, [commands.encode_enqueue(b"many", [b"x"] * 2)]
                ),
            )

    def test_what_is_refused(self):
        for body in (b"", encode_statistics()[:-1], encode_statistics(Page(1, order="weight"))):
            self.assert_error(
                self.nodes.answer_to(self.leader, Kind.STATISTICS, body), ErrorCode.BAD_REQUEST
            )

    def test_fields_of_later_versions_are_passed_over(self):
        kind, body = self.nodes.answer_to(
            self.leader, Kind.STATISTICS, encode_statistics(Page(1)) + b"more"
        )
        self.assertEqual(kind, Kind.STATISTICS_REPLY)
        self.assertEqual(len(decode_statistics_reply(body + b"more").queues), 1)


class JobsTest(StatisticsCase):
    """Groups, topics and schedules."""

    def schedule(self, queue: bytes, next_s: int = 0) -> None:
        """Store a schedule directly, with a rule that no leader can plan."""
        self.leader.state.machine.executor.schedules.set(
            (queue, b"s"),
            schedules.Schedule(
                queue, b"s", b"0 0 * * *", b"Nowhere/Town", version=1, next_s=next_s
            ),
        )

    def test_messages_behind_count_as_enqueued(self):
        self.execute(
            jobs.encode_send(jobs.Send(b"a", [b"x"] * 3, group=b"g")),
            jobs.encode_send(jobs.Send(b"b", [b"x"] * 5, group=b"g")),
            commands.encode_enqueue(b"c", [b"x"]),
        )
        self.execute(queuecommands.encode_lease(b"b", 60_000))
        told = self.ask(Page(9, order="behind"))
        self.assertEqual(
            [(queue.name, queue.ready, queue.behind, queue.enqueued) for queue in told.queues],
            [("b", 0, 4, 5), ("a", 1, 2, 3), ("c", 1, 0, 1)],
        )
        self.assertEqual((told.all_queues["behind"], told.all_queues["enqueued"]), (6, 9))
        self.assertEqual(len(told.queues[0]), 23, "programs unpack this tuple")

    def test_the_age_of_a_message_includes_its_wait_for_the_group(self):
        self.execute(jobs.encode_send(jobs.Send(b"q", [b"x"] * 2, group=b"g")))
        for _ in range(50):
            self.nodes.step()
        self.execute(commands.encode_dequeue(b"q"))
        self.assertGreaterEqual(self.ask(Page(1)).queues[0].oldest_ready_ms, 50 * STEP_MS)

    def test_topics_subscribers_and_scheduled_queues_are_listed_once(self):
        self.execute(
            *[
                topics.encode_subscribe(queue, topic, True)
                for queue, topic in (
                    (b"both", b"topic"),
                    (b"empty", b"topic"),
                    (b"emptied", b"topic"),
                    (b"full", b"topic"),
                    (b"empty", b"topic2"),
                )
            ]
        )
        self.execute(
            commands.encode_enqueue(b"full", [b"x"]),
            commands.encode_enqueue(b"emptied", [b"x"]),
            commands.encode_dequeue(b"emptied"),
        )
        self.schedule(b"both")
        self.schedule(b"timed")
        told = self.ask(Page(9))
        self.assertEqual(
            [(queue.name, queue.enqueued) for queue in told.queues],
            [
                ("both", 0),
                ("emptied", 1),
                ("empty", 0),
                ("full", 1),
                ("timed", 0),
                ("topic", 0),
                ("topic2", 0),
            ],
        )
        self.assertEqual(
            (told.all_queues["queues"], told.numbers["subscriptions"], told.numbers["schedules"]),
            (7, 5, 2),
        )
        self.assertEqual([queue.name for queue in self.ask(Page(9, True)).queues], ["full"])

    def test_the_most_overdue_schedule(self):
        self.leader.state.calendar = SimpleNamespace(now_s=lambda: 1_000.5, zone=lambda name: None)
        for queue, next_s, late_ms in (
            (b"unplanned", 0, 0),
            (b"early", 2_000, 0),
            (b"latest", 900, 100_500),
            (b"late", 990, 100_500),
        ):
            self.schedule(queue, next_s)
            self.assertEqual(self.ask().numbers["schedule_late_ms"], late_ms, queue)


class ManyTest(StatisticsCase):
    """Very many queues, and very many questions."""

    COUNT = 20 * QUEUES_A_STEP

    def setUp(self):
        super().setUp()
        self.execute(
            *[
                commands.encode_enqueue(b"q%05d" % number, [b"x"] * (number % 10 + 1))
                for number in range(self.COUNT)
            ]
        )
        self.questions = self.leader.replica.questions
        self.nodes.answers = []

    def question(self, client: str, limit: int = 0) -> None:
        self.nodes.ask(
            self.leader, Kind.STATISTICS, encode_statistics(Page(limit, order="ready")), client
        )

    def clients(self) -> list[str]:
        return [answer[0] for answer in self.nodes.answers]

    def test_no_turn_looks_at_all(self):
        count = itertools.count()
        self.questions._clock = lambda: next(count) * self.questions._slice_s / 4
        self.question("page", 100)
        self.question("numbers")
        write = requests.encode_request(
            requests.NO_SESSION, 1, 0, [commands.encode_enqueue(b"other", [b"x"])]
        )
        turns = 0
        while "page" not in self.clients():
            self.nodes.ask(self.leader, Kind.REQUEST, write, f"writer {turns}")
            self.nodes.turn(self.leader)
            turns += 1
            if "page" not in self.clients():
                self.assertEqual(self.leader.state.due_ms, 0)
        self.assertEqual(self.clients()[:3], ["numbers", "writer 0", "writer 1"])
        self.assertEqual(turns, 5)
        (body,) = [answer[3] for answer in self.nodes.answers if answer[0] == "page"]
        told = decode_statistics_reply(body)
        self.assertEqual(
            [queue.name for queue in told.queues],
            [f"q{number:05}" for number in range(9, 1_000, 10)],
        )

    def test_counting_begins_some_queues_at_a_time(self):
        self.nodes.kill(A)
        self.nodes.revive(A)
        self.nodes.run_until(self.nodes.settled)
        clock = itertools.count()
        self.leader.replica.applier._clock = lambda: next(clock)  # a second passes between looks
        self.nodes.ask(
            self.leader,
            Kind.REQUEST,
            requests.encode_request(
                requests.NO_SESSION, 1, 0, [commands.encode_enqueue(b"q00001", [b"x"])]
            ),
        )
        self.assertFalse(self.leader.state.machine.executor.queues.is_counting)
        turns = 0
        while not self.nodes.answers:
            self.nodes.turn(self.leader)
            turns += 1
        self.assertGreater(turns, self.COUNT // 1_000)
        self.assertEqual(self.ask(Page(1)).all_queues["enqueued"], 1)

    def test_while_another_thread_uses_the_machine(self):
        self.nodes.config.gateway.apply_work_max = 100
        background = self.leader.state.background = Later()
        self.nodes.ask(
            self.leader,
            Kind.READ,
            requests.encode_read(True, commands.encode_queues(limit=1_000)),
            "reader",
        )
        self.nodes.step()
        self.assertTrue(self.leader.state.machine.is_lent)
        self.question("page", 1)
        self.question("numbers")
        self.nodes.step()
        self.assertEqual(self.clients(), ["numbers"])
        self.assertGreater(self.leader.replica.next_deadline_ms(), self.leader.state.now_ms)
        background.do()
        self.nodes.run_until(lambda: len(self.nodes.answers) == 3)

    def test_too_many_questions(self):
        most = self.nodes.config.gateway.statistics_waiting_max
        for _ in range(most + 1):
            self.question("c", 1)
        self.questions.forget("c")
        self.question("c", 1)
        self.nodes.run_until(lambda: len(self.nodes.answers) == 2)
        self.assertEqual(
            [kind for _, _, kind, _ in self.nodes.answers], [Kind.ERROR, Kind.STATISTICS_REPLY]
        )


if __name__ == "__main__":
    unittest.main()
