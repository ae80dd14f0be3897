"""The program's readers and writers for the layouts of groups, results, topics and schedules."""

from raftnet.wire import jobs, pages, receives, schedules, throttle, topics
from tests.wire.document import DOCUMENT, fill
from tests.wire.layoutkinds import of_command, of_tuple
from tests.wire.newerlayouts import RECEIPT, RECEIPT_VALUES

_PAIR, _PAIR_VALUES = fill(DOCUMENT.layouts()["Pair"], {})
_AFTER = (_PAIR, tuple(_PAIR_VALUES.values()))  # in the bytes, and decoded
_ROW, _ROW_VALUES = fill(DOCUMENT.layouts()["Listed schedule"], {"length": 0, "message": b""})
del _ROW_VALUES["length"]
_DEFINITION = "queue name rule zone group priority ttl_ms message"

# fmt: off
JOB_LAYOUTS = {
    ("SEND",): of_command(
        jobs.decode_send, lambda *send: jobs.encode_send(jobs.Send(*send)),
        "queue messages priority delay_ms ttl_ms dedup_ids group keep_ms", ("count", "lengths"),
        count=2, dedup_ids=[b"d", b""], lengths=[1, 2], messages=(b"abb", [b"a", b"bb"])),
    ("ACK_WITH",): of_command(
        jobs.decode_ack_with, jobs.encode_ack_with, "receipts result failed", ("length", "count"),
        length=2, result=b"42", count=1, receipts=(RECEIPT, tuple(RECEIPT_VALUES.values()))),
    ("RECEIVE",): of_command(receives.decode_receive, receives.encode_receive,
                             "queue count wait_ms lease_ms consumer options", options=3),
    ("SETTLE",): of_command(
        lambda data: (*(settle := receives.decode_settle(data)), settle.lease_ms is None),
        lambda *settle: receives.encode_settle(receives.Settle(*settle[:-1])),
        "queue receipts lease_ms reason acknowledges", ("count",), acknowledges=0, count=1,
        receipts=(RECEIPT, [tuple(RECEIPT_VALUES.values())])),
    ("SUBSCRIBE",): of_command(topics.decode_subscribe, topics.encode_subscribe,
                               "queue topic subscribed"),
    ("SUBSCRIPTIONS",): of_command(topics.decode_subscriptions, topics.encode_subscriptions,
                                   "prefix by_queue after limit", after=_AFTER),
    ("Pair",): of_tuple(lambda data: pages.take_pair(data, 0)[0],
                        lambda *pair: pages.encode_pair(pair), "first second"),
    ("SUBSCRIPTIONS result",): of_tuple(
        topics.decode_subscriptions_result,
        lambda more, rows: pages.encode_page(more, list(map(pages.encode_pair, rows))),
        "more rows", ("count",), count=1, rows=(_PAIR, [_AFTER[1]])),
    ("SCHEDULE",): of_command(
        lambda data: schedules.decode_schedule(data)[:8],
        lambda *fields: schedules.encode_schedule(schedules.Schedule(*fields)), _DEFINITION,
        ("length",), length=2, message=b"mm"),
    ("SCHEDULES",): of_command(schedules.decode_schedules, schedules.encode_schedules,
                               "prefix after limit", after=_AFTER),
    ("SCHEDULE_GET",): of_command(schedules.decode_schedule_get, schedules.encode_schedule_get,
                                  "queue name"),
    ("SCHEDULES result",): of_tuple(
        schedules.decode_schedules_result,
        lambda more, rows: pages.encode_page(more, list(map(schedules.encode_row, rows))),
        "more rows", ("count",), count=1, rows=(_ROW, [schedules.Schedule(**_ROW_VALUES)])),
    ("Listed schedule",): of_tuple(
        lambda data: schedules.take_row(data, 0)[0],
        lambda *row: schedules.encode_row(schedules.Schedule(*row)),
        f"{_DEFINITION} version last_s next_s offset_s", ("length",), length=2, message=b"mm",
        offset_s=(2**32 - 3_600, -3_600)),
    ("TICK",): of_command(
        schedules.decode_tick, lambda *tick: schedules.encode_tick(schedules.Tick(*tick)),
        "queue name version next_s following_s offset_s", offset_s=(2**32 - 3_600, -3_600)),
    ("THROTTLE",): of_command(
        throttle.decode_throttle, lambda *all: throttle.encode_throttle(throttle.Allowance(*all)),
        "spare few queues reply_bytes"),
}
# fmt: on
