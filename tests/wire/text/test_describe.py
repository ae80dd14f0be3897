"""The one-line texts: every command, and never an exception or a second line."""

import os
import random
import unittest

from raftnet.input.quantities import read_size, read_time
from raftnet.report.textrows import description_rows, setting_rows
from raftnet.wire import (commands, jobs, kvcommands, listings, messagecommands, moves, pages,
                          queuecommands, queueresults, receives, requests, restores, schedules,
                          shards, tokens, topics, transactions)
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from raftnet.wire.text.describe import describe_batch, describe_command, describe_result
from raftnet.wire.text.describevalues import (describe_settings, readable_duration, readable_rate,
                                              readable_size)
from raftnet.wire.throttle import Allowance, encode_throttle
from tests.thorough import runs
from tests.wire.shardsamples import LABEL, SHARD_COMMANDS, SIZES, TWO_SHARDS

SESSION = b"s" * 16
ENQUEUE = commands.encode_enqueue(b"q", [b"a", b'say "x"', "grüße".encode()])


RECEIPTS = [(5, 7), (6, 8)]
SCHEDULE = schedules.Schedule(b"q", b"n", b"0 3 * * *", b"UTC", b"g", 2, 9, b"m", 4, 60, 120, -1)
TAGS = queueresults.encode_tags(b"g", 9)
EQUALS = kvcommands.Condition(kvcommands.ConditionKind.EQUALS, b"old")
QUEUE_CASES = [
    (queuecommands.encode_enqueue_with(b"q", [b"a", b"b"], 3, 500, 60_000, [b"x", b""]),
     'enqueue_with q priority 3 delay 500 ms ttl 60000 ms "a" (dedup "x") "b"'),
    (queuecommands.encode_lease(b"q", 30_000, 2, 500, b"host:1"),
     "lease q 2 for 30000 ms wait 500 ms by host:1"),
    (queuecommands.encode_lease(b"q", 1), "lease q 1 for 1 ms"),
    (queuecommands.encode_ack(RECEIPTS), "ack 5:7 6:8"),
    (queuecommands.encode_nack(RECEIPTS), "nack 5:7 6:8"),
    (queuecommands.encode_nack(RECEIPTS[:1], 10, b"no\n"), 'nack 5:7 delay 10 ms reason "no\\n"'),
    (queuecommands.encode_nack(RECEIPTS[:1], None), "nack 5:7 backoff"),
    (queuecommands.encode_release(RECEIPTS), "release 5:7 6:8"),
    (queuecommands.encode_release(RECEIPTS[:1], 10), "release 5:7 delay 10 ms"),
    (queuecommands.encode_release(RECEIPTS[:1], queuecommands.REFUND), "release 5:7 refund"),
    (queuecommands.encode_reject(RECEIPTS), "reject 5:7 6:8"),
    (queuecommands.encode_reject(RECEIPTS[:1], b"no\n"), 'reject 5:7 reason "no\\n"'),
    (queuecommands.encode_extend(RECEIPTS, 9), "extend 5:7 6:8 to 9 ms"),
    (queuecommands.encode_configure(b"q", {1: b"dead", 2: 5, 6: 1}),
     "configure q dead_letter dead delivery_limit 5 overflow dead_letter"),
    (queuecommands.encode_configure(b"q", {1: b""}), "configure q dead_letter default"),
    (queuecommands.encode_delete_queue(b"q"), "delete_queue q"),
    (queuecommands.encode_purge(b"q", 9), "purge q limit 9"),
    (queuecommands.encode_redrive(b"q.dead", b"r", 9), "redrive q.dead to r limit 9"),
    (queuecommands.encode_redrive(b"q.dead"), "redrive q.dead limit 1000"),
    (queuecommands.encode_describe(b"q"), "describe q"),
    (queuecommands.encode_leases(b"q", 9), "leases q limit 9"),
    (queuecommands.encode_inspect(b"q", 9), "inspect q limit 9"),
    (queuecommands.newest_form(queuecommands.encode_describe(b"q")), "describe_with q"),
    (queuecommands.newest_form(queuecommands.encode_lease(b"q", 1)), "lease_with q 1 for 1 ms"),
    (queuecommands.newest_form(queuecommands.encode_inspect(b"q", 9)), "inspect_with q limit 9"),
    (queuecommands.encode_purge_with(b"q", 9, True), "purge_with q limit 9 leased ones too"),
    (queuecommands.encode_redrive_with(b"q", b"r", 9, queuecommands.encode_position(7, 5), [4, 6]),
     "redrive_with q to r limit 9 behind priority 7 place 5 ids 4 6"),
    (jobs.encode_send(jobs.Send(b"q", [b"a"], 3, group=b"g\n", keep_ms=9)),
     'send q group "g\\n" keep 9 ms priority 3 "a"'),
    (jobs.encode_ack_with((5, 7), b"42"), 'ack_with 5:7 result "42"'),
    (jobs.encode_ack_with((5, 7), b"no", True), 'ack_with 5:7 failed "no"'),
    (messagecommands.encode_cancel_messages(b"q", [5, 6]), "cancel_messages q ids 5 6"),
    (receives.encode_receive(b"q", 2, 0, 30, b"me", 3), "receive q 2 for 30 ms by me late batch"),
    (receives.encode_settle(receives.Settle(b"q", [(5, 1)], None)), "settle q 5:1 ack"),
    (receives.encode_settle(receives.Settle(b"q", [(5, 1)], 9)), "settle q 5:1 extend to 9 ms"),
    (receives.encode_settle(receives.Settle(b"q", [(5, 1)], 0, b"x")),
     'settle q 5:1 nack reason "x"'),
    (messagecommands.encode_promote(b"q", [5]), "promote q ids 5"),
    (messagecommands.encode_promote(b"q", [5], messagecommands.NewDelay(9, True)),
     "promote_with q ids 5 delay 9 ms since enqueue"),
    (restores.encode_restore(restores.RestoreOptions(b"d", b"q", b"no", b"", True, 1), [b"m"]),
     'restore d priority 1 "m" delivered origin q reason "no"'),
    (listings.encode_list_messages(listings.Query(b"q")), "list_messages q limit 10"),
    (listings.encode_list_messages(listings.Query(
        b"q", 20, 5, b"a\n", listings.Position(16, 0, 7, b"g"), 80, 1, 9)),
     'list_messages q retrying,behind id 5 find "a\\n" after behind 0 7 group g bytes 80 events 1 '
     "limit 9"),
    (listings.encode_waiters(b"q", 9), "waiters q limit 9"),
    (SHARD_COMMANDS[Operation.SHARDS], "shards"),
    (SHARD_COMMANDS[Operation.MAP],
     "map for shard 1 version 1 1: 1024 slots at a:1 2: 0 slots at b:1,c:1"),
    (SHARD_COMMANDS[Operation.TAKE_OVER],
     "take_over slots 5-6 9 in map version 1 counter 7000 parcel 40"),
    (SHARD_COMMANDS[Operation.SIZES], "sizes of slots 5-6 9"),
    (SHARD_COMMANDS[Operation.PACK], "pack slots 5-6 9 for shard 2 limit 1000"),
    (SHARD_COMMANDS[Operation.PARCEL], "parcel 40 chunk 0"),
    (SHARD_COMMANDS[Operation.CHUNK],
     "chunk 1 of 1 of parcel 40 from shard 2 to 1, 3 bytes, slots 5-6 9"),
    (SHARD_COMMANDS[Operation.DROP], "drop parcel 40 from shard 2 to 1, 3 bytes, slots 5-6 9"),
    (SHARD_COMMANDS[Operation.TOKEN_COPY], "token_copy up to serial 2 add shop (id "
     "0000000200000000 role write prefix shop/) revoke 0000000100000000"),
    (topics.encode_subscribe(b"q", b"t"), "subscribe q to t"),
    (topics.encode_subscribe(b"q", b"t", False), "subscribe q to t remove"),
    (topics.encode_subscriptions(), "subscriptions limit 1000"),
    (topics.encode_subscriptions(b"p", True, (b"pq", b"pt"), 9),
     "subscriptions by queue prefix p after pq pt limit 9"),
    (schedules.encode_schedule(SCHEDULE),
     'schedule q n "0 3 * * *" zone UTC group g priority 2 ttl 9 ms "m"'),
    (schedules.encode_schedule(schedules.Schedule(b"q", b"n")), "schedule q n remove"),
    (schedules.encode_schedules(b"p", limit=9), "schedules prefix p limit 9"),
    (schedules.encode_schedule_get(b"q", b"n"), "schedule_get q n"),
    (schedules.encode_tick(schedules.Tick(b"q", b"n", 4, 60, 120, -3600)),
     "tick q n version 4 next 60 following 120 offset -3600"),
    (encode_throttle(Allowance(900, 16, 256, 8)), "throttle spare 900 few 16 queues 256 replies 8"),
    (encode_throttle(Allowance()), "throttle off"),
]
KEY_CASES = [
    (kvcommands.encode_kv_get(b"a key"), 'kv_get "a key"'),
    (kvcommands.encode_kv_put(b"k", b"v", 9, EQUALS), 'kv_put k "v" ttl 9 ms if equals "old"'),
    (kvcommands.encode_kv_put(b"k", b""), 'kv_put k ""'),
    (kvcommands.encode_kv_delete(b"k", kvcommands.Condition(4, 7)), "kv_delete k if version 7"),
    (kvcommands.encode_kv_delete(b"k", kvcommands.Condition(2)), "kv_delete k if present"),
    (kvcommands.encode_kv_list(b"p", b"pa", 9), "kv_list prefix p after pa limit 9"),
    (kvcommands.encode_kv_list(), "kv_list limit 1000"),
    (transactions.encode_transact(
        [transactions.KeyCondition(b"k", EQUALS), transactions.QueueCondition(b"q", 1),
         transactions.QueueCondition(b"q", 0, 5), transactions.LeasedCondition(5, 7)],
        [queuecommands.encode_ack(RECEIPTS), transactions.encode_transact([], [])]),
     'transact when [key k equals "old"; queue q at least 1; queue q at least 0 at most 5; '
     "leased 5:7] [ack 5:7 6:8; transact ...]"),
    (transactions.encode_transact([], []), "transact []"),
]
EVENT = queueresults.Event(10, 30, 4, 2, queueresults.Reason.NACKED, b"host:1", b"no")
DESCRIPTION = queueresults.Description(True, 1, 2, 3, 4, 5, 6, 7,
                                       dict(queuecommands.SETTING_DEFAULTS))


class DescribeTest(unittest.TestCase):
    def test_commands(self):
        execute = commands.encode_execute([commands.encode_size(b"q")[4:]])
        cases = [
            (ENQUEUE, 'enqueue q "a" "say \\"x\\"" "grüße"'),
            (commands.encode_enqueue(b"two words", [b"\xff\n"]),
             'enqueue "two words" "\\\\xff\\n"'),
            (commands.encode_dequeue(b"q", 2), "dequeue q 2"),
            (commands.encode_dequeue(b"q", 1, 500), "dequeue q 1 wait 500 ms"),
            (commands.encode_peek(b"q", 3), "peek q 3"),
            (tokens.encode_token_put("shop", 2, b"a b", 9, 7),
             'token_put shop role write prefix "a b" expires 9 ms'),
            (tokens.encode_token_put("\n", 9, b"", 0, 7), 'token_put "\\n" role 9'),
            (tokens.encode_token_delete("shop"), "token_delete shop"),
            (tokens.encode_tokens("a", 5), "tokens after a limit 5"),
            (tokens.encode_forbidden(), "forbidden"),
            (commands.encode_size(b"q"), "size q"),
            (commands.encode_queues(), "queues limit 1000"),
            (commands.encode_queues(b"q", 5), "queues after q limit 5"),
            (commands.encode_execute([commands.encode_size(b"q"), commands.encode_peek(b"q")]),
             "execute [size q; peek q 1]"),
            (commands.encode_close(), "close"),
            (commands.encode_time(), "time"),
            (commands.encode_cancel(SESSION, 7), f"cancel {SESSION.hex()}:7"),
            (execute, None),
            *QUEUE_CASES,
            *KEY_CASES,
        ]
        for command, text in cases:
            with self.subTest(text):
                found = describe_command(command[4:])
                self.assertNotIn("\n", found)
                if text is not None:
                    self.assertEqual(found, text)
        self.assertEqual({case[0][4] for case in cases}, {int(o) for o in Operation})

    def test_long_ones_are_cut(self):
        text = describe_command(commands.encode_enqueue(b"q", [bytes(1000)])[4:])
        self.assertIn("(1000 bytes)", text)
        text = describe_command(commands.encode_enqueue(b"q", [b"m"] * 1000)[4:])
        self.assertIn("(900 more)", text)

    def test_anything_is_one_printable_line(self):
        chance = random.Random(7)
        samples = [ENQUEUE[4:], commands.encode_cancel(SESSION, 1)[4:],
                   commands.encode_execute([ENQUEUE, ENQUEUE])[4:],
                   *[command[4:] for command, _ in QUEUE_CASES + KEY_CASES],
                   queueresults.encode_describe_result(DESCRIPTION),
                   queueresults.encode_inspect_result(9, [(1, 2, 3, 4, b"o", (EVENT,), b"m")]),
                   kvcommands.encode_kv_list_result(True, [(b"k", 1, b"v")])]
        for _ in range(runs(1_500, 6_000)):
            data = bytearray(chance.choice(samples))
            data[chance.randrange(len(data))] = chance.randrange(256)
            data = bytes(data[:chance.randrange(len(data) + 1)])
            for text in (describe_command(data), *describe_batch(data),
                         *(describe_result(status, data, operation) for operation in Operation
                           for status in (Status.OK, Status.CONFLICT, Status.ABORTED))):
                self.assertTrue(text.isprintable(), text)

    def test_batches(self):
        body = requests.encode_request(SESSION, 4, 3, [ENQUEUE, commands.encode_close()])
        lines = describe_batch(commands.encode_batch(9, [body, b"short", body]))
        self.assertEqual(lines[1], "close")
        self.assertEqual(len(lines), 4)     # too short for a head is too short for a command
        self.assertIn("malformed", describe_batch(b"x")[0])

    def test_results(self):
        messages = commands.encode_messages([(5, b"a"), (6, b"b")])
        cases = [
            (Status.OK, messages, Operation.DEQUEUE, 'OK 5:"a" 6:"b"'),
            (Status.OK, commands.encode_size_result(2, 9), Operation.SIZE, "OK 2 messages 9 bytes"),
            (Status.OK, commands.encode_queue_list([(b"q", 2)]), Operation.QUEUES, "OK q:2"),
            (Status.OK, commands.encode_enqueue_result(3), Operation.ENQUEUE, "OK id 3"),
            (Status.OK, b"\x01\x02", None, "OK 0102"),
            (Status.EMPTY, b"", Operation.DEQUEUE, "EMPTY"),
            (Status.LIMIT, b"too much", None, 'LIMIT "too much"'),
            (Status.OK, b"\x01", Operation.PEEK, "OK malformed: the list of messages is truncated"),
            (99, b"", None, "STATUS_99"),
            (Status.OK, queueresults.encode_outcomes_result(range(5)), Operation.PROMOTE,
             "OK done unknown leased ready behind"),
            (Status.ABORTED, transactions.encode_aborted_result(
                1, Status.WRONG_STATE, queueresults.encode_outcomes_result([0, 2])),
             Operation.EXECUTE, "ABORTED command 1: WRONG_STATE done leased"),
            (Status.OK, listings.encode_page(9, listings.Counts(), listings.Position(4, 70, 5), [
                listings.encode_row((5, 0, 1, 0, b"", (), b"a"), (8, 4, 5, 1, 70, 0, 0), b"", b"")
            ]), Operation.LIST_MESSAGES, 'OK 5:"a" (delayed) and more after retrying 70 5'),
            (Status.OK, listings.encode_waiters_result(3, [(b"host:1", 1, 9), (b"", 1, 0)]),
             Operation.WAITERS, "OK 3 waiting host:1 -"),
            (Status.OK, shards.encode_view(shards.View(9, 2, 1, 0, True, False, TWO_SHARDS, LABEL)),
             Operation.SHARDS, "OK restored shard 2, map version 1 1: 1024 slots at a:1 2: 0 slots "
             "at b:1,c:1, parcel 40 from shard 2 to 1, 3 bytes, slots 5-6 9"),
            (Status.OK, moves.encode_packed(moves.Packed(6, 80, [
                moves.Obstacle(moves.Reason.LINK, b"q", b"t")])),
             Operation.PACK, "OK slots 1-2 80 bytes obstacles LINK q"),
            (Status.OK, moves.encode_sizes_result(SIZES), Operation.SIZES, "OK slot 5: 900 bytes"),
            (Status.OK, moves.encode_chunk_result(2), Operation.CHUNK, "OK has 2 chunks"),
            (Status.OK, (7).to_bytes(8), Operation.TAKE_OVER, "OK counter 7"),
            (Status.FULL, b"messages_max", None, 'FULL "messages_max"'),
            (Status.OK, queueresults.encode_enqueue_with_result([5, 6], [0, 1]),
             Operation.ENQUEUE_WITH, "OK ids 5 6 (duplicate)"),
            (Status.OK, queueresults.encode_lease_result([(5, 7, 1, b"a"), (6, 8, 2, b"")]),
             Operation.LEASE, 'OK 5:7 "a" 6:8 (delivery 2) ""'),
            (Status.OK, queueresults.encode_outcomes_result([0, 1, 2, 9]), Operation.NACK,
             "OK done stale dead_lettered 9"),
            (Status.OK, queueresults.encode_moved_result(3, 4), Operation.PURGE,
             "OK 3 removed 4 left"),
            (Status.OK, queueresults.encode_moved_result(3, 4), Operation.REDRIVE,
             "OK 3 moved 4 left"),
            (Status.OK, queueresults.encode_describe_result(DESCRIPTION), Operation.DESCRIBE,
             "OK configured ready 1 bytes 2 delayed 3 leased 4 waiting 5 held bytes 6 dedup ids 7 "
             "dead_letter default delivery_limit 20 ttl_ms 0 messages_max 0 bytes_max 0 overflow "
             "refuse dedup_window_ms 300000 backoff_ms 1000 backoff_max_ms 600000"),
            (Status.OK, queueresults.encode_describe_with_result(DESCRIPTION),
             Operation.DESCRIBE_WITH,
             "OK configured ready 1 bytes 2 delayed 3 leased 4 waiting 5 held bytes 6 dedup ids 7 "
             "dead_letter default delivery_limit 20 ttl_ms 0 messages_max 0 bytes_max 0 overflow "
             "refuse dedup_window_ms 300000 backoff_ms 1000 backoff_max_ms 600000 expired "
             "auto group_limit 1 leased_max 0 rate_per_day 0 paused 0"),
            (Status.OK, queueresults.encode_describe_with_result(queueresults.DescriptionWith.of(
                DESCRIPTION._replace(settings={1: b""}), 8, 9, 10, queueresults.Bound.RATE)),
             Operation.DESCRIBE_WITH,
             "OK configured ready 1 bytes 2 delayed 3 leased 4 waiting 5 held bytes 6 dedup ids 7 "
             "dead_letter default behind 8 groups 9 subscribers 10 bound by rate"),
            (Status.OK, queueresults.encode_lease_with_result(9, [(5, 7, 1, 8, b"a", TAGS)]),
             Operation.LEASE_WITH, 'OK at 9 ms 5:7 (sent 8 ms) group g keep 9 ms "a"'),
            (Status.OK, queueresults.encode_inspect_with_result(
                9, [(5, 0, 0, 0, b"", (), b"a", 8, TAGS)]),
             Operation.INSPECT_WITH, 'OK at 9 ms 5:"a" (priority 0 group g keep 9 ms sent 8 ms)'),
            (Status.OK, pages.encode_page(True, [pages.encode_pair((b"t", b"q"))]),
             Operation.SUBSCRIPTIONS, "OK (t q) and more"),
            (Status.OK, pages.encode_page(False, [schedules.encode_row(SCHEDULE)]),
             Operation.SCHEDULES, 'OK (q n "0 3 * * *" zone UTC group g priority 2 ttl 9 ms '
             "version 4 last 60 next 120 offset -1)"),
            (Status.OK, queueresults.encode_leases_result(9, [(5, 7, 30, 8, 2, b"host:1")]),
             Operation.LEASES,
             "OK at 9 ms 5:7 (taken 8 ms until 30 ms delivery 2 by host:1)"),
            (Status.OK, queueresults.encode_inspect_result(
                9, [(5, 1, 2, 90, b"q", (EVENT,), b"a"), (6, 0, 0, 0, b"", (), b"b")]),
             Operation.INSPECT,
             'OK at 9 ms 5:"a" (priority 1 deliveries 2 expires 90 ms from q, nacked at 30 ms in '
             'entry 4 taken 10 ms delivery 2 by host:1 "no") 6:"b" (priority 0)'),
            (Status.OK, kvcommands.encode_kv_get_result(3, 9, b"v"), Operation.KV_GET,
             'OK version 3 "v" expires 9 ms'),
            (Status.OK, kvcommands.encode_version_result(3), Operation.KV_PUT, "OK version 3"),
            (Status.OK, kvcommands.encode_kv_list_result(True, [(b"k", 3, b"v")]),
             Operation.KV_LIST, 'OK k="v" (version 3) and more keys'),
            (Status.CONFLICT, kvcommands.encode_kv_conflict(3, b"v"), Operation.KV_PUT,
             'CONFLICT version 3 "v"'),
            (Status.CONFLICT, kvcommands.encode_kv_conflict(0, b""), Operation.KV_DELETE,
             "CONFLICT absent"),
            (Status.CONFLICT, transactions.encode_conflict_result(2), Operation.TRANSACT,
             "CONFLICT condition 2"),
            (Status.ABORTED, transactions.encode_aborted_result(
                2, Status.STALE, queueresults.encode_outcomes_result([0, 1])), Operation.TRANSACT,
             "ABORTED command 2: STALE done stale"),
            (Status.ABORTED, transactions.encode_aborted_result(0, Status.FULL, b"bytes_max"),
             Operation.EXECUTE, 'ABORTED command 0: FULL "bytes_max"'),
        ]
        for status, payload, operation, text in cases:
            with self.subTest(text):
                self.assertEqual(describe_result(status, payload, operation), text)


class ReadableTest(unittest.TestCase):
    """The form for people."""

    def test_durations_are_exact_and_can_be_typed(self):
        for ms, text in ((0, "0s"), (250, "250ms"), (300_000, "5m"), (5_400_000, "1h30m"),
                         (172_800_000, "2d"), (90_061_001, "1d1h1m1s1ms")):
            self.assertEqual((readable_duration(ms), round(1000 * read_time(text))), (text, ms))

    def test_rates(self):
        self.assertEqual([readable_rate(per_day) for per_day in (0, 864_000, 43_200, 120, 25)],
                         ["0", "10/s", "30/m", "5/h", "25/d"])

    def test_sizes(self):
        for size, text in ((0, "0"), (1023, "1023"), (1024, "1K"), (64 << 20, "64M"),
                           (3 << 29, "1.5G"), (2048 << 40, "2048T")):
            self.assertEqual((readable_size(size), readable_size(size, exact=True),
                              read_size(text)), (text, text, size))
        self.assertEqual((readable_size(2**20 - 1), readable_size(2**20 - 1, exact=True)),
                         ("1M", "1048575"))

    def test_commands(self):
        for command, text in (
                (commands.encode_dequeue(b"default", 1), "dequeue default count 1"),
                (commands.encode_peek(b"q", 2), "peek q count 2"),
                (queuecommands.encode_configure(b"jobs", {3: 3_600_000, 4: 5, 5: 64 << 20, 6: 1}),
                 "configure jobs ttl 1h max-messages 5 max-bytes 64M overflow dead-letter"),
                (queuecommands.encode_configure(b"q", {1: b"a_b"}), "configure q dead-letter a_b"),
                (queuecommands.encode_configure(b"q", {11: 2, 12: 4, 13: 144_000}),
                 "configure q group-limit 2 max-leased 4 rate 100/m"),
                (commands.encode_execute([queuecommands.encode_extend([(5, 7)], 60_000)]),
                 "execute [extend 5:7 to 1m]"),
                (tokens.encode_token_put("shop", 2, b"", 86_400_000, 1),
                 "token create shop role write expires at Unix time 86400")):
            self.assertEqual(describe_command(command[4:], readable=True), text)

    def test_no_internal_name_or_unit_is_left(self):
        for command, _ in QUEUE_CASES + KEY_CASES:
            self.assertNotRegex(describe_command(command[4:], readable=True), r"_|\d ms")

    def test_settings_have_the_names_and_values_of_configure(self):
        settings = queuecommands.SETTING_DEFAULTS | {1: b"dead", 5: 10**6}
        rows = [(name, os.fsdecode(value)) for name, value in setting_rows(settings, "q", True)]
        self.assertEqual(describe_settings(settings, True), " ".join(map(" ".join, rows)))
        self.assertEqual((dict(rows)["dedup-window"], dict(rows)["max-bytes"]), ("5m", "1000000"))
        self.assertEqual(dict(setting_rows(settings, "q"))["dedup-window"], "300")

    def test_the_rows_of_a_description(self):
        found = queueresults.Description(True, 2048, 2048, 0, 0, 0, 3 << 29, 0, {3: 90_000})
        for readable, values in ((True, ["2048", "2K", "1.5G", "1m30s"]),
                                 (False, ["2048", "2048", "1610612736", "90"])):
            rows = dict(description_rows("q", found, readable))
            self.assertEqual([rows[name] for name in ("ready", "ready-bytes", "held-bytes", "ttl")],
                             values)


if __name__ == "__main__":
    unittest.main()
