"""Appending to a history, trimming it and searching it."""

import json
import random
import zlib
from unittest import mock

from raftnet.cli.display.joblines import record_lines, step_lines
from raftnet.client import Client
from raftnet.client.internal.running import perform
from raftnet.report.finishedjobs import record_object, step_rows
from raftnet.workers.activity.history import batches
from raftnet.workers.activity.history import search as historysearch
from raftnet.workers.activity.history.records import Step, encode_batch, key_of, size_of, text_of
from raftnet.workers.activity.history.search import Cursor, Period
from tests.cli.commandlines import CommandLineCase
from tests.workers.activity.test_figures import damage
from tests.workers.history.records import (
    NOW_MS,
    WEEK_MS,
    append,
    found_ids,
    found_records,
    record,
    search,
    stored,
)

HEADER_BYTES = 41


class HistoryCase(CommandLineCase):
    def setUp(self):
        super().setUp()
        self.client = self.enterContext(Client([self.leader.address]))


def large_batch(first_id):
    """Return 100 records that do not compress well, so that their batch is never merged."""
    chance = random.Random(first_id)
    return [record(first_id + number, chance.randbytes(50).hex()) for number in range(100)]


class AppendingTest(HistoryCase):
    def test_the_stored_format(self):
        value = encode_batch([record(7, 4711, sent_ms=1, ended_ms=2)], kept_ms=3)
        self.assertEqual(
            value[:HEADER_BYTES].hex(),
            "01" + "".join(f"{number:016x}" for number in (2, 2, 7, 7, 3)),
        )
        self.assertEqual(
            json.loads(zlib.decompress(value[HEADER_BYTES:])),
            [
                [
                    7,
                    "ship",
                    '{"task": "ship", "args": [4711]}',
                    32,
                    "",
                    "done",
                    "",
                    1,
                    "host:1",
                    1,
                    2,
                    1500,
                    [],
                    0,
                ]
            ],
        )
        self.assertEqual(key_of("shop", 16), "shop/raftnet.history/ffffffffffef")

    def test_small_batches_share_a_key(self):
        for job_id in range(1, 51):
            append(self.client, [record(job_id, job_id)])
        self.assertEqual(len(stored(self.client)), 1)
        self.assertEqual(found_ids(self.client), list(range(50, 0, -1)))

    def test_merging_does_not_keep_a_record_much_longer(self):
        append(self.client, [record(1)])
        append(self.client, [record(2, ended_ms=NOW_MS + WEEK_MS // 99)])
        append(self.client, [record(3, ended_ms=NOW_MS + WEEK_MS // 99)], kept_ms=2 * WEEK_MS)
        expiries = [self.client.kv_get(key).expires_ms for key in stored(self.client)]
        self.assertEqual([round(ms / WEEK_MS) for ms in expiries], [2, 1, 1])

    def test_a_pool_that_was_slower_overwrites_nothing(self):
        check_room = batches._check_room
        for other_batch in ([record(1)], [record(2)], large_batch(100), large_batch(200)):

            def let_other_pool_append(caller, queue, batch=other_batch):
                with mock.patch.object(batches, "_check_room", check_room):
                    append(self.client, batch)
                yield from ()

            with mock.patch.object(batches, "_check_room", let_other_pool_append):
                append(self.client, [record(1000 + other_batch[0].id)])
        self.assertCountEqual(
            found_ids(self.client), [1, 2, *range(100, 300), 1001, 1002, 1100, 1200]
        )

    def test_trimming_keeps_the_newest_batches_and_foreign_keys(self):
        foreign_keys = [b"shop/raftnet.history/!", b"shop/raftnet.history/zzz"]
        for key in foreign_keys:
            self.client.kv_put(key, "mine")
        append(self.client, *(large_batch(100 * number) for number in range(1, 11)))
        append(self.client, large_batch(1100))
        bytes_max = round(3.5 * size_of(encode_batch(large_batch(100), WEEK_MS)))
        with mock.patch.object(batches, "_TRIM_COUNT", 2):
            perform(self.client, lambda caller: batches.trim(caller, "shop", bytes_max))
        self.assertEqual(found_ids(self.client), list(range(1199, 899, -1)))
        self.assertEqual([self.client.kv[key] for key in foreign_keys], ["mine", "mine"])


class SearchingTest(HistoryCase):
    def test_each_condition(self):
        append(
            self.client,
            [
                record(1, 4711),
                record(2, 'Zoë "Z" \\ \n', task="ship_all"),
                record(3, "ship", task="mail", group="ada"),
                record(4711, outcome="failed", reason="KeyError: 'VAT'"),
                record(5, task="", message="\udcff\x00raw"),
            ],
        )
        expected = [
            ({"find": "4711"}, [1]),
            ({"id": 4711}, [4711]),
            ({"id": 4}, []),
            ({"find": "zoë"}, [2]),
            ({"find": '\\"z\\" \\\\ \\n'}, [2]),
            ({"find": "vat"}, [4711]),
            ({"find": "\udcff\x00R"}, [5]),
            ({"task": "ship"}, [4711, 1]),
            ({"group": "ada"}, [3]),
            ({"find": "host:1"}, []),
            ({"find": "done"}, []),
            ({"task": "ship", "find": "z"}, []),
        ]
        for query, ids in expected:
            self.assertEqual(found_ids(self.client, **query), ids, query)

    def test_a_number_matches_only_as_a_whole(self):
        texts = [
            "123",
            "1234",
            "5123",
            "order-123.pdf",
            "order-1230",
            "\x01123",
            "12 123",
            "ORD-00123",
            "10123",
        ]
        append(self.client, *([record(job_id, message=text)] for job_id, text in enumerate(texts)))
        self.assertEqual(found_ids(self.client, find="123"), [7, 6, 5, 3, 0])
        self.assertEqual(found_ids(self.client, find="Order-123"), [4, 3])

    def test_a_lookup_by_id_ends_at_its_record(self):
        append(self.client, *([record(job_id)] for job_id in range(1, 201)))
        with mock.patch.object(historysearch, "read_page", wraps=batches.read_page) as read_page:
            self.assertEqual(found_ids(self.client, id=195, limit=1), [195])
        self.assertEqual(read_page.call_count, 1)

    def test_pages_of_any_size_have_each_match_once(self):
        append(
            self.client,
            *(
                [record(10 * batch + number, "abc"[number]) for number in range(3)]
                for batch in range(1, 121)
            ),
        )
        expected = found_ids(self.client, find='"b"')
        self.assertEqual(len(expected), 120)
        for limit, requests_max in ((7, None), (50, 1), (1000, 1), (120, None)):
            ids = []
            after = None
            while True:
                found = search(
                    self.client, find='"b"', limit=limit, after=after, requests_max=requests_max
                )
                ids += [match.record.id for match in found.matches]
                if found.after is None:
                    break
                after = Cursor.parse(str(found.after))
            self.assertEqual(ids, expected)
            self.assertIsNotNone(found.period)

    def test_a_cursor_outlasts_a_merge(self):
        append(self.client, [record(1), record(2), record(3)])
        after = search(self.client, limit=2).after
        append(self.client, [record(4)])
        self.assertEqual(found_ids(self.client, after=after), [1])

    def test_the_period(self):
        self.assertIsNone(search(self.client).period)
        self.assertIsNone(search(self.client, "q" * 255).period)
        append(self.client, [record(1, ended_ms=5_000)], [record(2, ended_ms=9_000)])
        self.assertEqual(search(self.client, find="absent").period, Period(5.0, 9.0))
        after = search(self.client, limit=1).after
        self.client.kv_delete(key_of("shop", after.offset))
        self.client.kv_delete(key_of("shop", 0))
        self.client.kv_put(key_of("shop", 9999), encode_batch([record(3, ended_ms=12_000)], 1))
        self.assertEqual(search(self.client, after=after).period, Period(12.0, 12.0))

    def test_damaged_batches_hide_no_others(self):
        steps = [Step("gather", "mails", "done", 1e9, 0.5, 2)]
        value = encode_batch([record(2, steps=steps)], WEEK_MS)
        header = value[:HEADER_BYTES]
        append(self.client, [record(1)])
        chance = random.Random(1)
        values = [
            b"",
            value[:9],
            value[:-9],
            b"\x02" + value[1:],
            b"\x01" + b"\xff" * 99,
            header + zlib.compress(b"[" * 10**7),
            header + zlib.compress(b'{"a": 1}'),
        ]
        for _ in range(300):
            rows = json.loads(text_of(value))
            damage(rows, chance)
            values.append(header + zlib.compress(json.dumps(rows).encode()))
        self.client.execute(
            [
                {"put": key_of("shop", 1000 * number), "value": each}
                for number, each in enumerate(values, 1)
            ]
        )
        *survivors, oldest = found_records(self.client)
        self.assertEqual(oldest.id, 1)
        self.assertLess(len(survivors), 150)
        for each in survivors:
            document = [record_object(each), step_rows(each)]
            json.dumps(document, allow_nan=False, ensure_ascii=False).encode()
            "".join(record_lines(each, with_sent=True) + step_lines(step_rows(each), 0)).encode()
        append(self.client, [record(3)])
        self.assertEqual(found_ids(self.client)[0], 3)
