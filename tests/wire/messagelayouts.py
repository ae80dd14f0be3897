"""The program's readers and writers for the layouts of single messages and listings."""

from raftnet.wire import commands, listings, messagecommands, queueresults, restores
from raftnet.wire.listings import Counts, Position, Query, State
from tests.wire.document import DOCUMENT, fill
from tests.wire.layoutkinds import of_command, of_tuple
from tests.wire.newerlayouts import INSPECTED, MESSAGE

_CURSOR, _CURSOR_VALUES = fill(DOCUMENT.layouts()["Cursor"], {"state": State.BEHIND})
_POSITION = (_CURSOR, Position(**_CURSOR_VALUES))  # in the bytes, and decoded
_WAITER, _WAITER_VALUES = fill(DOCUMENT.layouts()["Waiter"], {})
_ROW_FIELDS = "known sent_ms state place size due_ms delivery taken_ms consumer group keep_ms"
_ROW_GIVEN = {"known": (MESSAGE, INSPECTED), "state": State.LEASED}
_ROW_GIVEN["row_bytes"] = len(fill(DOCUMENT.layouts()["Found message"], _ROW_GIVEN)[0]) - 4
_ROW, _ROW_VALUES = fill(DOCUMENT.layouts()["Found message"], _ROW_GIVEN)


def _row_values(found):
    return (
        tuple(found),
        found.sent_ms,
        found.position.state,
        found.position.place,
        found.size,
        found.due_ms,
        found.delivery,
        found.taken_ms,
        found.consumer,
        found.group,
        found.keep_ms,
    )


def _encode_row(known, *values):
    *numbers, consumer, group, keep_ms = values
    return listings.encode_row(known, numbers, consumer, queueresults.encode_tags(group, keep_ms))


def _page_values(data):
    page = listings.decode_page(data)
    return page.now_ms, *page.counts, page.following, list(map(_row_values, page.messages))


def _encode_page(now_ms, *values):
    *counts, following, rows = values
    return listings.encode_page(
        now_ms, Counts(*counts), following, [_encode_row(*row) for row in rows]
    )


def _promote_with_values(command):
    queue, ids, delay = messagecommands.decode_promote_with(command)
    return queue, ids, *delay


def _encode_promote_with(queue, ids, *delay):
    return messagecommands.encode_promote(queue, ids, messagecommands.NewDelay(*delay))


def _restore_values(command):
    options, messages = restores.decode_restore(command)
    return *options, messages


def _encode_restore(*values):
    return restores.encode_restore(restores.RestoreOptions(*values[:-1]), values[-1])


# fmt: off
MESSAGE_LAYOUTS = {
    ("PROMOTE_WITH",): of_command(
        _promote_with_values, _encode_promote_with, "queue ids delay_ms since_enqueue", ("count",),
        count=2, ids=([7, 5], (7, 5))),
    ("RESTORE",): of_command(
        _restore_values, _encode_restore, f"{' '.join(restores.RestoreOptions._fields)} messages",
        ("count", "lengths"), delivered=True, count=2, lengths=[1, 2],
        messages=(b"xyz", [b"x", b"yz"])),
    ("CANCEL_MESSAGES",): of_command(
        messagecommands.decode_ids, messagecommands.encode_cancel_messages, "queue ids", ("count",),
        count=2, ids=([7, 5], (7, 5))),
    ("CANCEL_MESSAGES result",): of_tuple(
        lambda data: (messagecommands.decode_id_outcomes(data),),
        queueresults.encode_outcomes_result, "outcomes", ("count",), count=2, outcomes=[4, 0]),
    ("LIST_MESSAGES",): of_command(
        listings.decode_list_messages, lambda *query: listings.encode_list_messages(Query(*query)),
        " ".join(Query._fields), states=21, after=_POSITION),
    ("Cursor",): of_tuple(
        lambda data: listings.decode_page(bytes(48) + data + bytes(4)).following,
        lambda *cursor: listings.encode_page(0, Counts(), Position(*cursor), [])[48:-4],
        " ".join(Position._fields), state=State.BEHIND),
    ("LIST_MESSAGES result",): of_tuple(
        _page_values, _encode_page, f"now_ms {' '.join(Counts._fields)} next messages", ("count",),
        next=_POSITION, count=1,
        messages=(_ROW, [tuple(map(_ROW_VALUES.get, _ROW_FIELDS.split()))])),
    ("Found message",): of_tuple(
        lambda data: _page_values(listings.encode_page(0, Counts(), Position(), [data]))[-1][0],
        _encode_row, _ROW_FIELDS, ("row_bytes",), **_ROW_GIVEN),
    ("WAITERS",): of_command(commands.decode_peek, listings.encode_waiters, "queue limit"),
    ("WAITERS result",): of_tuple(
        listings.decode_waiters_result, listings.encode_waiters_result, "total waiters", ("count",),
        count=1, waiters=(_WAITER, [listings.Waiter(**_WAITER_VALUES)])),
    ("Waiter",): of_tuple(
        lambda data: listings.decode_waiters_result(bytes(11) + b"\1" + data)[1][0],
        lambda *waiter: listings.encode_waiters_result(0, [waiter])[12:],
        " ".join(listings.Waiter._fields)),
}
# fmt: on
