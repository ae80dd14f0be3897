"""The commands of queues and keys, transactions, and results: what is encoded is decoded, and
nothing else is."""

import random
import struct
import unittest

from raftnet.errors import MalformedError
from raftnet.wire import (commands, jobs, kvcommands, listings, messagecommands, moves, pages,
                          queuecommands, queueresults, receives, restores, schedules, shards,
                          tokens, topics, transactions)
from raftnet.wire.kvcommands import NO_CONDITION, Condition, ConditionKind, KvItem
from raftnet.wire.operations import OPERATION_SINCE, Operation
from raftnet.wire.queueresults import (Description, Event, Inspected, Leased, LeaseUnderWay,
                                       Outcome)
from raftnet.wire.throttle import Allowance, decode_throttle, encode_throttle
from raftnet.wire.transactions import KeyCondition, LeasedCondition, QueueCondition
from tests.wire.shardsamples import LABEL, SHARD_COMMANDS, SIZES, TAKEOVER, TWO_SHARDS

U64 = 2 ** 64 - 1
LONGEST = bytes(range(255))
RECEIPTS = [(1, U64), (2, 0)]
CONDITIONS = [NO_CONDITION, Condition(1), Condition(2), Condition(3, b""), Condition(3, b"value"),
              Condition(4, U64)]
SUBJECTS = [*[KeyCondition(LONGEST, condition) for condition in CONDITIONS],
            QueueCondition(b"q", 1), QueueCondition(b"q", 0, 5), LeasedCondition(5, U64)]
SETTINGS = {1: b"dead", 2: 5, 3: U64, 4: 1, 5: 2, 6: 1, 7: 3, 8: 4, 9: 5}     # DESCRIBE's
ALL_SETTINGS = SETTINGS | {10: 1, 11: 0, 12: 4, 13: U64}
SEND = jobs.Send(b"q", [b"a", b""], 7, 1, 2, [b"", b"id"], LONGEST, U64)
SCHEDULE = schedules.Schedule(b"q", LONGEST, b"* * * * *", b"UTC", b"g", 7, U64, b"message")
PLANNED = SCHEDULE._replace(version=1, last_s=2, next_s=U64, offset_s=-1)
ALLOWANCE = Allowance(U64, 1, 2, 3)
TICK = schedules.Tick(b"q", b"s", 1, 2, U64, -3_600)
TAGS = queueresults.encode_tags(LONGEST, U64)
POSITION = listings.Position(listings.State.BEHIND, U64, U64, LONGEST)
RESTORED = restores.RestoreOptions(b"q", LONGEST, LONGEST, b"g", True, 7, U64, 1, 2)
QUERY = listings.Query(LONGEST, 5, U64, LONGEST, POSITION, 7, 1, 9)
# (encoded with its length, decoder, what it must give)
COMMANDS = [
    (receives.encode_receive(LONGEST, 2, 3, U64, b"me", 3), receives.decode_receive,
     (LONGEST, 2, 3, U64, b"me", 3)),
    *[(receives.encode_settle(settle), receives.decode_settle, settle) for settle in (
        receives.Settle(b"q", RECEIPTS, lease_ms, LONGEST) for lease_ms in (None, 0, U64))],
    (messagecommands.encode_cancel_messages(b"q", [U64, 1]), messagecommands.decode_ids,
     (b"q", (U64, 1))),
    (messagecommands.encode_promote(LONGEST, [1]), messagecommands.decode_ids, (LONGEST, (1,))),
    (messagecommands.encode_promote(b"q", [1], messagecommands.NewDelay(9, True)),
     messagecommands.decode_promote_with, (b"q", (1,), (9, True))),
    (listings.encode_list_messages(QUERY), listings.decode_list_messages, QUERY),
    (restores.encode_restore(RESTORED, [b"", b"m"]), restores.decode_restore,
     (RESTORED, [b"", b"m"])),
    (listings.encode_waiters(b"q", 9), commands.decode_peek, (b"q", 9)),
    (shards.encode_shards(), commands.decode_nothing, None),
    (SHARD_COMMANDS[Operation.MAP], shards.decode_map_command, (1, TWO_SHARDS, False)),
    (moves.encode_pack(1 | 1 << 1023, 255, 7, U64), moves.decode_pack,
     (1 | 1 << 1023, 255, 7, U64)),
    (moves.encode_sizes(1 | 1 << 1023), moves.decode_sizes, 1 | 1 << 1023),
    (moves.encode_parcel(U64, 3), moves.decode_parcel, (U64, 3)),
    (SHARD_COMMANDS[Operation.CHUNK], moves.decode_chunk, (LABEL, 0, b"abc")),
    (SHARD_COMMANDS[Operation.DROP], moves.decode_drop, LABEL),
    (SHARD_COMMANDS[Operation.TAKE_OVER], shards.decode_take_over, TAKEOVER),
    (tokens.encode_token_copy(2, [U64], []), tokens.decode_token_copy, (2, [U64], [])),
    (jobs.encode_send(SEND), jobs.decode_send, SEND),
    (jobs.encode_ack_with((1, U64), b"no", True), jobs.decode_ack_with, ((1, U64), b"no", True)),
    (topics.encode_subscribe(b"q", LONGEST), topics.decode_subscribe, (b"q", LONGEST, True)),
    (topics.encode_subscriptions(b"p", True, (b"q", b"t"), 9), topics.decode_subscriptions,
     (b"p", True, (b"q", b"t"), 9)),
    (schedules.encode_schedule(SCHEDULE), schedules.decode_schedule, SCHEDULE),
    (schedules.encode_schedules(b"p", (b"q", b"s"), 9), schedules.decode_schedules,
     (b"p", (b"q", b"s"), 9)),
    (schedules.encode_schedule_get(b"q", LONGEST), schedules.decode_schedule_get, (b"q", LONGEST)),
    (schedules.encode_tick(TICK), schedules.decode_tick, TICK),
    (encode_throttle(ALLOWANCE), decode_throttle, ALLOWANCE),
    (tokens.encode_token_put("shop", 2, LONGEST, U64, 7), tokens.decode_token_put,
     ("shop", 2, LONGEST, U64, 7)),
    (tokens.encode_token_delete("shop"), tokens.decode_token_delete, "shop"),
    (tokens.encode_tokens("a", 5), tokens.decode_tokens, ("a", 5)),
    (queuecommands.encode_enqueue_with(b"q", [b"a", b"", b"ccc"], 7, 1, U64),
     queuecommands.decode_enqueue_with,
     (b"q", 7, 1, U64, [b"", b"", b""], [b"a", b"", b"ccc"])),
    (queuecommands.encode_enqueue_with(LONGEST, [b"a", b"b"], 0, 0, 0, [b"", LONGEST]),
     queuecommands.decode_enqueue_with, (LONGEST, 0, 0, 0, [b"", LONGEST], [b"a", b"b"])),
    (queuecommands.encode_lease(b"q", 30, 2, 5, b"host:1"), queuecommands.decode_lease,
     (b"q", 2, 5, 30, b"host:1")),
    (queuecommands.encode_lease(b"q", U64), queuecommands.decode_lease, (b"q", 1, 0, U64, b"")),
    (queuecommands.newest_form(queuecommands.encode_lease(b"q", 30, 2, 5, b"host:1")),
     queuecommands.decode_lease, (b"q", 2, 5, 30, b"host:1")),
    (queuecommands.encode_ack(RECEIPTS), queuecommands.decode_ack, RECEIPTS),
    (queuecommands.encode_nack(RECEIPTS, 7, LONGEST), queuecommands.decode_nack,
     (7, LONGEST, RECEIPTS)),
    (queuecommands.encode_nack(RECEIPTS[:1], None), queuecommands.decode_nack,
     (None, b"", RECEIPTS[:1])),
    (queuecommands.encode_release(RECEIPTS, 7), queuecommands.decode_release, (7, RECEIPTS)),
    (queuecommands.encode_reject(RECEIPTS, LONGEST), queuecommands.decode_reject,
     (LONGEST, RECEIPTS)),
    (queuecommands.encode_extend(RECEIPTS, 7), queuecommands.decode_extend, (7, RECEIPTS)),
    (queuecommands.encode_configure(b"q", ALL_SETTINGS), queuecommands.decode_configure,
     (b"q", ALL_SETTINGS)),
    (queuecommands.encode_configure(b"q", {9: 5, 1: b""}), queuecommands.decode_configure,
     (b"q", {9: 5, 1: b""})),
    (queuecommands.encode_configure(b"q", {}), queuecommands.decode_configure, (b"q", {})),
    (queuecommands.encode_delete_queue(b"q"), queuecommands.decode_delete_queue, b"q"),
    (queuecommands.encode_purge(b"q", 9), queuecommands.decode_purge, (b"q", 9)),
    (queuecommands.encode_redrive(b"q", b"r", 9), queuecommands.decode_redrive, (b"q", b"r", 9)),
    (queuecommands.encode_redrive(b"q"), queuecommands.decode_redrive, (b"q", b"", 1_000)),
    (queuecommands.encode_purge_with(b"q", 9, True), queuecommands.decode_purge_with,
     (b"q", 9, True)),
    (queuecommands.encode_redrive_with(b"q"), queuecommands.decode_redrive_with,
     (b"q", b"", 1_000, None, ())),
    (queuecommands.encode_redrive_with(b"q", b"r", 9, queuecommands.encode_position(7, U64),
                                       [U64, 1]),
     queuecommands.decode_redrive_with, (b"q", b"r", 9, (7, U64), (U64, 1))),
    (queuecommands.encode_describe(b"q"), queuecommands.decode_describe, b"q"),
    (queuecommands.newest_form(queuecommands.encode_describe(b"q")), queuecommands.decode_describe,
     b"q"),
    (queuecommands.encode_leases(b"q", 9), queuecommands.decode_leases, (b"q", 9)),
    (queuecommands.encode_inspect(b"q", 9), queuecommands.decode_inspect, (b"q", 9)),
    (queuecommands.newest_form(queuecommands.encode_inspect(b"q", 9)),
     queuecommands.decode_inspect, (b"q", 9)),
    (kvcommands.encode_kv_get(LONGEST), kvcommands.decode_kv_get, LONGEST),
    *[(kvcommands.encode_kv_put(b"k", value, 5, condition), kvcommands.decode_kv_put,
       (b"k", 5, condition, value)) for condition in CONDITIONS for value in (b"", b"v")],
    *[(kvcommands.encode_kv_delete(b"k", condition), kvcommands.decode_kv_delete, (b"k", condition))
      for condition in CONDITIONS],
    (kvcommands.encode_kv_list(b"", b"", 7), kvcommands.decode_kv_list, (b"", b"", 7)),
    (kvcommands.encode_kv_list(LONGEST, b"a", 7), kvcommands.decode_kv_list, (LONGEST, b"a", 7)),
    (transactions.encode_transact([], []), transactions.decode_transact, ([], [])),
    (transactions.encode_transact(SUBJECTS, [commands.encode_size(b"a"), commands.encode_close()]),
     transactions.decode_transact, (SUBJECTS, [b"\x05\x01a", b"\x07"])),
]
EVENT = Event(1, 2, 3, 4, 5, b"host:1", LONGEST)
DESCRIPTION = Description(True, 1, 2, 3, 4, 5, 6, U64, SETTINGS)
LEASES = [LeaseUnderWay(1, 2, 3, 4, 5, b"host:1"), LeaseUnderWay(2, 3, 4, 5, 6, b"")]
INSPECTED = [Inspected(1, 2, 3, 4, b"from", (EVENT, EVENT), b"message"),
             Inspected(2, 0, 0, 0, b"", (), b"")]
LEASED = [Leased(1, 2, 3, b"one"), Leased(U64, U64, 2 ** 32 - 1, b"")]
ITEMS = [(b"a", 1, b""), (LONGEST, U64, b"value")]
TOKEN = tokens.TokenRow("shop", U64, 2, LONGEST, 9)
ROW = listings.encode_row(INSPECTED[0], (7, listings.State.LEASED, 8, 9, 10, 11, 12), b"me", TAGS)
COUNTS = listings.Counts(1, 2, 3, 4, U64)
WAITERS = [listings.Waiter(LONGEST, 3, U64), listings.Waiter(b"", 1, 0)]
VIEW = shards.View(U64, 2, 5, 6, True, False, TWO_SHARDS.with_rows([(5, 2, 9)]), LABEL)
PACKED = moves.Packed(6, U64, [moves.Obstacle(moves.Reason.LINK, LONGEST, b"t", 4)])
RESULTS = [
    (tokens.encode_token_put_result(U64), tokens.decode_token_put_result, U64),
    (pages.encode_page(True, [tokens.encode_row(TOKEN)]), tokens.decode_tokens_result,
     (True, [TOKEN])),
    (queueresults.encode_enqueue_with_result([5, U64], [0, 1]),
     queueresults.decode_enqueue_with_result, [(5, False), (U64, True)]),
    (queueresults.encode_lease_result(LEASED), queueresults.decode_lease_result, LEASED),
    (queueresults.encode_lease_result([]), queueresults.decode_lease_result, []),
    (pages.encode_page(True, [pages.encode_pair((b"t", LONGEST))]),
     topics.decode_subscriptions_result, (True, [(b"t", LONGEST)])),
    (pages.encode_page(False, 2 * [schedules.encode_row(PLANNED)]),
     schedules.decode_schedules_result, (False, 2 * [PLANNED])),
    (queueresults.encode_lease_with_result(U64, [(*LEASED[0][:3], 7, b"one", TAGS),
                                                 (*LEASED[1][:3], 7, b"", b"")]),
     queueresults.decode_lease_with_result, (U64, LEASED)),
    (queueresults.encode_inspect_with_result(9, [(*INSPECTED[0], 7, TAGS),
                                                 (*INSPECTED[1], 7, b"")]),
     queueresults.decode_inspect_with_result, (9, INSPECTED)),
    (queueresults.encode_outcomes_result([0, 1, 2]), queueresults.decode_outcomes_result,
     [Outcome.DONE, Outcome.STALE, Outcome.DEAD_LETTERED]),
    (queueresults.encode_moved_result(1, U64), queueresults.decode_moved_result, (1, U64)),
    (queueresults.encode_redrive_with_result(1, U64, b"on"),
     queueresults.decode_redrive_with_result, (1, U64, b"on")),
    (queueresults.encode_describe_result(DESCRIPTION), queueresults.decode_describe_result,
     DESCRIPTION),
    (queueresults.encode_leases_result(9, LEASES), queueresults.decode_leases_result, (9, LEASES)),
    (queueresults.encode_inspect_result(9, INSPECTED), queueresults.decode_inspect_result,
     (9, INSPECTED)),
    (kvcommands.encode_version_result(U64), kvcommands.decode_version_result, U64),
    (kvcommands.encode_kv_list_result(True, ITEMS), kvcommands.decode_kv_list_result,
     (True, ITEMS)),
    (kvcommands.encode_kv_list_result(False, []), kvcommands.decode_kv_list_result, (False, [])),
    (transactions.encode_conflict_result(7), transactions.decode_conflict_result, 7),
    (queueresults.encode_outcomes_result(range(5)), messagecommands.decode_id_outcomes,
     list(messagecommands.IdOutcome)),
    (listings.encode_page(9, COUNTS, POSITION, [ROW]), listings.decode_page,
     (9, COUNTS, POSITION, INSPECTED[:1], 0)),
    (listings.encode_waiters_result(5, WAITERS), listings.decode_waiters_result, (5, WAITERS)),
    (shards.encode_view(VIEW), shards.decode_view, VIEW),
    (moves.encode_packed(PACKED), moves.decode_packed, PACKED),
    (moves.encode_sizes_result(SIZES), moves.decode_sizes_result, SIZES),
    (moves.encode_chunk_result(7), moves.decode_chunk_result, 7),
    (shards.encode_take_over_result(U64), shards.decode_take_over_result, U64),
]
# Results that end with bytes of any number: the head is checked, a tail is a part of them.
OPEN_RESULTS = [
    (kvcommands.encode_kv_get_result(1, 2, b"value"), kvcommands.decode_kv_get_result,
     KvItem(1, 2, b"value"), 16),
    (kvcommands.encode_kv_conflict(1, b"value"), kvcommands.decode_kv_conflict, (1, b"value"), 8),
    (transactions.encode_aborted_result(1, 8, b"text"), transactions.decode_aborted_result,
     (1, 8, b"text"), 5),
]


class CodecsTest(unittest.TestCase):

    def test_round_trip(self):
        for encoded, decode, value in COMMANDS:
            with self.subTest(decode.__name__, value=value):
                (command,) = commands.split_commands(encoded, 0)
                self.assertEqual(decode(command), value)

    def test_every_operation_is_there(self):
        since = {operation for operation, version in OPERATION_SINCE.items()
                 if version >= 2} - {Operation.FORBIDDEN}       # has no arguments to decode
        self.assertEqual({encoded[4] for encoded, _, _ in COMMANDS}, since)

    def test_every_truncation_and_a_tail_are_refused(self):
        for encoded, decode, value in COMMANDS:
            for end in [*range(1, len(encoded) - 4), None]:
                command = encoded[4:4 + end] if end else encoded[4:] + b"\0"
                with self.subTest(decode.__name__, value=value, end=end):
                    with self.assertRaises(MalformedError):
                        decode(command)

    def test_results_round_trip_and_truncation(self):
        for payload, decode, value in RESULTS:
            with self.subTest(decode.__name__, value=value):
                self.assertEqual(decode(payload), value)
                for end in range(len(payload)):
                    with self.assertRaises(MalformedError):
                        decode(payload[:end])
                with self.assertRaises(MalformedError):
                    decode(payload + b"\0")

    def test_a_description_may_grow(self):
        described = DESCRIPTION._replace(settings=ALL_SETTINGS)
        payload = queueresults.encode_describe_with_result(described)
        newer = queueresults.encode_describe_with_result(
            queueresults.DescriptionWith.of(described, U64, 2, 3, 1))
        found = queueresults.decode_describe_with_result(newer + b"more")
        self.assertEqual((found, found.added()), (described, (U64, 2, 3, 1)))
        for end in set(range(len(newer))) - {len(payload)}:
            with self.assertRaises(MalformedError):
                queueresults.decode_describe_with_result(newer[:end])
        more = struct.pack(">BQ", 200, 7)               # a setting that nobody knows here
        grown = payload[:57] + bytes((payload[57] + 1,)) + more + payload[58:]
        self.assertEqual(queueresults.decode_describe_with_result(grown), described)

    def test_rows_may_grow(self):
        for encode, decode, row, values in (
                (queueresults.encode_lease_with_result, queueresults.decode_lease_with_result,
                 (1, 2, 3, 7, b"one", TAGS), (1, 2, 3, b"one")),
                (queueresults.encode_inspect_with_result, queueresults.decode_inspect_with_result,
                 (*INSPECTED[0], 7, TAGS), INSPECTED[0])):
            known = encode(9, [row])[12:]
            grown = struct.pack(">I", len(known)) + known[4:] + b"more"
            now_ms, found = decode(struct.pack(">QI", 9, 2) + 2 * grown)
            self.assertEqual((now_ms, found), (9, 2 * [values]))
            self.assertEqual([(each.sent_ms, each.group, each.keep_ms) for each in found],
                             2 * [(7, LONGEST, U64)])

    def test_the_rows_of_a_page_may_grow(self):
        grown = struct.pack(">I", len(ROW)) + ROW[4:] + b"more"
        page = listings.decode_page(listings.encode_page(9, COUNTS, POSITION, [grown, ROW]))
        self.assertEqual([vars(each) for each in page.messages], 2 * [{
            "sent_ms": 7, "state": "leased", "retrying": False, "size": 9, "due_ms": 10,
            "delivery": 11, "taken_ms": 12, "consumer": b"me", "group": LONGEST, "keep_ms": U64,
            "waiting": False, "position": (listings.State.LEASED, 11, 8, b"")}])

    def test_no_older_result_is_taken_for_a_newer_one(self):
        """Whoever resumes a request does not know which program sent it."""
        for payload, _, _ in RESULTS[1:]:
            for decode in (queueresults.decode_lease_with_result,
                           queueresults.decode_inspect_with_result):
                try:
                    _, found = decode(payload)
                except MalformedError:
                    continue
                self.assertEqual([message.sent_ms for message in found], 2 * [7])

    def test_open_results(self):
        for payload, decode, value, head in OPEN_RESULTS:
            with self.subTest(decode.__name__):
                self.assertEqual(decode(payload), value)
                for end in range(head):
                    with self.assertRaises(MalformedError):
                        decode(payload[:end])

    def test_damaged_bytes_give_a_value_or_malformed(self):
        chance = random.Random(11)
        decoders = [(encoded[4:], decode) for encoded, decode, _ in COMMANDS]
        decoders += [(payload, decode) for payload, decode, _ in RESULTS]
        refused = 0
        for _ in range(20_000):
            data, decode = chance.choice(decoders)
            data = bytearray(data)
            for _ in range(chance.randrange(1, 4)):
                value = chance.choice((0, 1, 255, chance.randrange(256)))
                data[chance.randrange(len(data))] = value
            try:
                decode(bytes(data))
            except MalformedError:
                refused += 1
        self.assertGreater(refused, 2_000)

    def test_lying_counts_are_refused_before_anything_is_made(self):
        huge = struct.pack(">I", 0xFFFFFFFF)
        for decode, data in (
                (queuecommands.decode_enqueue_with, b"\x08\x01q" + bytes(17) + huge + bytes(50)),
                (queuecommands.decode_ack, b"\x0a" + huge + bytes(50)),
                (transactions.decode_transact, b"\x18" + huge + bytes(50)),
                (transactions.decode_transact, b"\x18" + bytes(4) + huge + bytes(50)),
                (queueresults.decode_enqueue_with_result, huge + bytes(50)),
                (queueresults.decode_lease_result, huge + bytes(50)),
                (queueresults.decode_outcomes_result, huge + bytes(50)),
                (messagecommands.decode_ids, b"\x2d\x01q" + huge + bytes(48)),
                (listings.decode_page, bytes(66) + huge + bytes(50)),
                (listings.decode_waiters_result, bytes(8) + huge + bytes(50)),
                (queueresults.decode_leases_result, bytes(8) + huge + bytes(50)),
                (queueresults.decode_inspect_result, bytes(8) + huge + bytes(50)),
                (kvcommands.decode_kv_list_result, b"\0" + huge + bytes(50)),
                (kvcommands.decode_kv_put, b"\x15\x01k" + bytes(8) + b"\x03" + huge + bytes(50))):
            with self.subTest(decode.__name__), self.assertRaises(MalformedError):
                decode(data)

    def test_what_has_no_meaning_is_refused(self):
        none_or_unknown = [
            (queuecommands.decode_enqueue_with, b"\x08\x01q" + bytes(21)),      # no message
            (queuecommands.decode_ack, b"\x0a" + bytes(4)),                     # no receipt
            (queuecommands.decode_lease, b"\x09\x00" + bytes(17)),              # no name
            (kvcommands.decode_kv_get, b"\x14\x00"),
            (messagecommands.decode_ids, b"\x2d\x01q" + bytes(4)),              # no id
            (messagecommands.decode_id_outcomes, b"\0\0\0\1\5"),
            *[(listings.decode_list_messages, listings.encode_list_messages(query)[4:])
              for query in (QUERY._replace(states=0), QUERY._replace(states=64),
                            QUERY._replace(states=129), QUERY._replace(after=listings.Position(32)),
                            QUERY._replace(after=listings.Position(3)))],
            (topics.decode_subscribe, b"\x28\x01q\x01t\x02"),
            (jobs.decode_ack_with, b"\x27" + bytes(5) + queuecommands.encode_receipts(RECEIPTS)),
            (kvcommands.decode_kv_delete, b"\x16\x01k\x05"),                    # condition 5
            (transactions.decode_transact, b"\x18\0\0\0\1\0\0\0\1\x04" + bytes(4)),     # subject 4
            (transactions.decode_transact, b"\x18\0\0\0\1\0\0\0\0" + bytes(4)),
            (queueresults.decode_enqueue_with_result, b"\0\0\0\1" + bytes(8) + b"\2"),
            (kvcommands.decode_kv_list_result, b"\2" + bytes(4))]
        for settings in ({0: 1}, {15: 1}, {14: 2}, {6: 2}, {10: 3}):
            body = b"".join(struct.pack(">BQ", *pair) for pair in settings.items())
            none_or_unknown.append((queuecommands.decode_configure, b"\x0d\x01q\x01" + body))
        twice = struct.pack(">BQBQ", 2, 1, 2, 1)
        none_or_unknown.append((queuecommands.decode_configure, b"\x0d\x01q\x02" + twice))
        with_value = struct.pack(">BQ", 1, 1) + b"\0"
        none_or_unknown.append((queuecommands.decode_configure, b"\x0d\x01q\x01" + with_value))
        for decode, data in none_or_unknown:
            with self.subTest(decode.__name__, data=data), self.assertRaises(MalformedError):
                decode(data)

    def test_a_large_command_takes_no_longer_than_its_bytes(self):
        receipts = [(number, number) for number in range(10_000)]
        command = queuecommands.encode_ack(receipts)
        self.assertEqual(queuecommands.decode_ack(command[4:]), receipts)
        many = queuecommands.encode_enqueue_with(b"q", [b"m"] * 100_000)
        self.assertEqual(len(queuecommands.decode_enqueue_with(many[4:])[5]), 100_000)
        subjects = [KeyCondition(b"k", Condition(ConditionKind.ABSENT))] * 1_000
        conditions, _ = transactions.decode_transact(
            transactions.encode_transact(subjects, [])[4:])
        self.assertEqual(conditions, subjects)


if __name__ == "__main__":
    unittest.main()
