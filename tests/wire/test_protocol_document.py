"""The documents of the protocol against the program: their tables, their layouts, their examples.

How: a layout is filled with values that all differ, and what the program decodes from those bytes
must be the same values under the same names; encoded again they must be the same bytes. Each
example is taken apart by the tables alone, decoded and encoded again, and where a command or a
request has a result, a machine must give it. So a number, a type, an offset or an order that is
changed on one side is found. The first conversation is held with a real cluster in
test_conversation.py.
"""

import math
import re
import unittest

from raftnet.client.core.replacement import SESSION_IDLE_S
from raftnet.client.core import session as client_session
from raftnet.config import (GatewayConfig, MachineConfig, MemoryConfig, NetConfig, RaftConfig,
                            SnapshotConfig, WireConfig)
from raftnet.errors import ERROR_MEANING, ErrorCode
from raftnet.machine.clients.sessions import KEPT_REPLY_OVERHEAD_BYTES
from raftnet.machine.contents.queue import MESSAGE_OVERHEAD_BYTES
from raftnet.machine.machine import Machine
from raftnet.machine.paging.page import SHARED_BYTES_MIN
from raftnet.machine.snapshot.pieces import LAYOUT_VERSION, PIECE_ITEMS_MAX
from raftnet.machine.snapshot.sectionitems import PIECE_BYTES
from raftnet.machine.snapshot.sections import SectionNumber
from raftnet.node.membership.bootstrap import Founders
from raftnet.node.serving import reads
from raftnet.raft import membership as memberships
from raftnet.raft.entry import PAYLOAD_BYTES_MAX, EntryKind, decode_entry, encode_entry
from raftnet.raft.entry import HEADER_BYTES as ENTRY_HEADER_BYTES
from raftnet.raft.membership import QuorumRule, decode_membership, quorum
from raftnet.storage import metafile, records, snapshot
from raftnet.wire import (address, auth, commands, durations, frames, jobs, joining, kvcommands,
                          listings, messagecommands, moves, pages, queuecommands, queueresults,
                          receives, requests, restores, schedules, snapshots, statistics, tokens,
                          topics, transactions, watches)
from raftnet.wire.commands import Status
from raftnet.wire.frames import FrameReader, Kind
from raftnet.wire.operations import STATE_VERSION, Operation
from raftnet.wire.text import limits
from raftnet.wire.throttle import Allowance, encode_throttle
from tests.wire.document import DOCUMENT, FILES, ROOT, SIZES, Example, encode, fill, size_of
from tests.wire.layouts import LAYOUTS
from tests.wire.reencoding import (FILE_LAYOUTS, FILES_AGAIN, commands_again, frame_again,
                                   result_again)
from tests.wire.shardsamples import SHARD_COMMANDS
from tests.wire.taking_apart import Parts

# Numbered tables, by their headings; some are in two documents.
NUMBERS = {
    ("Role of the sender",): {"PEER": requests.ROLE_PEER, "CLIENT": requests.ROLE_CLIENT},
    ("Error codes", "Node and operator errors"): ErrorCode.__members__,
    ("Kinds of frames", "Other kinds of frames"): Kind.__members__,
    ("Forms of a REPLY",): {"ENQUEUED": requests.FORM_ENQUEUED, "RESULTS": requests.FORM_RESULTS,
                            "REFUSED": requests.FORM_REFUSED},
    ("Roles",): {role: number for number, role in enumerate(requests.ROLES)},
    ("Operations", "Internal commands"): Operation.__members__,
    ("Statuses",): Status.__members__,
    ("Roles of tokens",): auth.Role.__members__,
    ("Outcomes",): queueresults.Outcome.__members__,
    ("Outcomes of ids",): messagecommands.IdOutcome.__members__,
    ("Message states",): listings.State.__members__,
    ("Settings",): queuecommands.Setting.__members__,
    ("Overflow",): queuecommands.Overflow.__members__,
    ("Reasons",): queueresults.Reason.__members__,
    ("Reasons for staying",): moves.Reason.__members__,
    ("Kinds of conditions",): kvcommands.ConditionKind.__members__,
    ("Subjects",): transactions.Subject.__members__,
    ("Watch targets",): watches.WatchWhat.__members__,
    ("Types of changes",): watches.EventType.__members__,
    ("Operations of a CHANGE",): {
        "REMOVE": joining.CHANGE_REMOVE, "TRANSFER": joining.CHANGE_TRANSFER,
        "SET": joining.CHANGE_SET},
    ("Entry kinds",): EntryKind.__members__,
    ("Kinds of members",): {
        "LEARNER": memberships._LEARNER, "VOTER": memberships._VOTER,
        "LEARNER_THAT_STAYS": memberships._LEARNER_THAT_STAYS},
    ("Quorum rules",): QuorumRule.__members__,
    ("Sections of the state",): SectionNumber.__members__,
}
OTHER_LIMITS = {
    "resend_s": int(client_session.RESEND_S),
    "kept_reply_overhead_bytes": KEPT_REPLY_OVERHEAD_BYTES,
    "message_overhead_bytes": MESSAGE_OVERHEAD_BYTES,
    "connections_max": NetConfig().connections_max,
    "member_connections": NetConfig().member_connections,
    "guests_max": NetConfig().guests_max,
    "idle_ms": NetConfig().idle_ms,
    "output_bytes_max": NetConfig().output_bytes_max,
    "untaken_ms": NetConfig().untaken_ms,
    "buffer_bytes_max": NetConfig().buffer_bytes_max,
    "half_closed_ms": NetConfig().half_closed_ms,
    "unfinished_frame_ms": NetConfig().unfinished_frame_ms,
    "read_command_bytes_max": reads._READ_BYTES_MAX,
    "reads_waiting_max": GatewayConfig().reads_waiting_max,
    "log_reply_bytes_max": GatewayConfig().log_reply_bytes_max,
    "log_reply_entries_max": reads._LOG_LIMIT_MAX,
    "lock_turn_ms": GatewayConfig().lock_turn_ms,
    "lock_waiters_max": GatewayConfig().lock_waiters_max,
    "orphan_wait_ms": GatewayConfig().orphan_wait_ms,
    "deadline_grain_ms": GatewayConfig().deadline_grain_ms,
    "batch_bytes_max": GatewayConfig().batch_bytes_max,
    "append_bytes_max": RaftConfig().append_bytes_max,
    "entry_payload_bytes_max": PAYLOAD_BYTES_MAX,
    "members_max": memberships.MEMBERS_MAX,
    "removed_max": memberships.REMOVED_MAX,
    "change_addresses_max": joining.CHANGE_ADDRESSES_MAX,
    "snapshot_part_bytes_max": snapshots.PART_BYTES_MAX,
    "statistics_queues_max": GatewayConfig().statistics_queues_max,
    "statistics_waiting_max": GatewayConfig().statistics_waiting_max,
    "snapshot_kept_ms": SnapshotConfig().kept_ms,
}
# Numbers that stand in a sentence.
SENTENCES = [
    f"a {frames.HEADER_BYTES}-byte header (one line of a hex dump) and a body",
    f"so at least {frames.HEADER_BYTES - frames.LENGTH_COUNTS_FROM} |",
    f"a client sends {requests.ROLE_CLIENT} (CLIENT), and a node sends {requests.ROLE_PEER} (PEER)",
    f"at most {client_session.IN_FLIGHT_FRAMES_MAX} requests and "
    f"{client_session.IN_FLIGHT_BYTES_MAX // 2**20} MiB in flight",
    f"A good size is up to {client_session.FRAME_COMMANDS_MAX:,} commands or "
    f"{client_session.FRAME_COMMAND_BYTES_MAX // 2**10} KiB",
    f"holds {GatewayConfig().waiting_bytes_max // 2**20} MiB of unwritten requests from all",
    f"When that node reaches {MemoryConfig().full_percent} % of its memory limit",
    f"memory use falls below {MemoryConfig().full_percent - MemoryConfig().margin_percent} %",
    f"a voter uses {MemoryConfig().full_percent} % of its limit",
    f"more than {NetConfig().output_pause_bytes // 2**20} MiB of unread replies",
    f"unused for {SESSION_IDLE_S / 60:g} minutes must not be used again",
    f"not yet known to be written (raftnet allows "
    f"{RaftConfig().snapshot_window_bytes // 2**20} MiB)",
    f"Kinds from {frames.PEER_KINDS_FROM} on are messages between nodes",
    f"since the node last heard from the member; {requests.UNKNOWN_AGE:,}: never",
    f"1: join as a permanent learner; 2: returning; both: "
    f"{joining.JOIN_STAYS | joining.JOIN_RETURNING}; other bits are 0",
    f"| flags | {joining.JOIN_STAYS}: join as a permanent learner; other bits are 0 |",
    f"The current *state version* is {STATE_VERSION}.",
    f"A cluster has at most {tokens.TOKENS_MAX:,} tokens",
    f"The latest state version is {STATE_VERSION}.",
    f"equal messages of {SHARED_BYTES_MIN} bytes or more can be stored once",
    f"is longer than {jobs.JOB_QUEUE_BYTES_MAX} bytes",
    f"at most `message_bytes_max` - {jobs.STATE_BYTES_MAX} bytes",
    f"maximum number of rows; 1 to {pages.ROWS_MAX:,}",
    f"less {listings.PAGE_BYTES_MAX} bytes for the other fields",
    f"to list; 1 to {listings.ALL_STATES}",
    f"`meta` is {metafile.META_BYTES} bytes long",
    f"at offsets {metafile.SLOT_OFFSETS[0]} and {metafile.SLOT_OFFSETS[1]}.",
    f"CRC-32 of the next {records.PREFIX_BYTES - 8 + ENTRY_HEADER_BYTES} bytes",
    f"the entry's {ENTRY_HEADER_BYTES}-byte header",
    f"at offset {records.HEADER_BYTES} of the file",
    f"of the data: 1 to {snapshot.BLOCK_BYTES_MAX:,}",
    f"length | number of bytes after the checksum: {ENTRY_HEADER_BYTES - 8} + the payload length",
    f"CRC-32 of the preceding {metafile.SLOT_BYTES - 4} bytes",
    f"CRC-32 of the preceding {metafile.IDENTITY_BYTES - 4} bytes",
    f"CRC-32 of the preceding {records.HEADER_BYTES - 4} bytes",
    f"number of bytes after this field: {frames.HEADER_BYTES - 4} + the size of the body",
    f"header from byte {frames.CHECKED_FROM} on, and the body",
    "number of bytes after this field: 1 + the size of the payload",
    f"The maximum size of a piece is about {PIECE_BYTES:,} bytes",
    f"| item_count | 1 to {PIECE_ITEMS_MAX} |",
    f"| layout_version | {LAYOUT_VERSION}, the version of the piece and item layouts",
    f"one for each column; {statistics.NOT_KNOWN:,}: not known",
    f"`up_to_{durations.EDGES_MS[0]}_ms` to `up_to_{durations.EDGES_MS[-1]}_ms`",
    f"at least {SnapshotConfig().log_bytes_min // 2**20} MiB; the maximum is this value plus the "
    "free space",
    f"every limit that is more than {limits.NEAR_PERCENT} % used",
    "0 for false or 1 for true",
    f"in memory, about {GatewayConfig().watch_ring_bytes_max // 2**20} MiB in total",
    f"about {GatewayConfig().watch_progress_entries} more entries have been executed",
    f"more than {GatewayConfig().watch_backlog_bytes_max // 2**20} MiB is waiting to be sent",
    f"The connection would have more than {GatewayConfig().watches_per_client_max:,} watches",
    f"{watches.WATCH_LOCAL} for a local watch, in which any node reports the changes that it "
    "executes; the other bits must be 0",
    f"the value {watches.ENDED} marks the final event",
    "1: `founded`, the cluster has formed and serves clients; other bits are 0",
    "each a `u32` length and the body of a REQUEST",
    f"The current format number of all files is {metafile.FORMAT}.",
    f"| u8 | version | {frames.VERSION} |",
    f"The only protocol version so far is {frames.VERSION}.",
]
NOT_SHOWN = ["checksum", "zero", "session"]     # in notes: the value says nothing
EXAMPLE_TIME_MS = 1_000         # replicated time in the examples
EXAMPLES_SESSION = b"examples" * 2
ALONE = "TOKEN_", "MAP", "PACK", "CHUNK", "DROP", "TAKE_OVER"       # alone in their request
NO_COMMAND = b"\0\0\0\1\xff"     # of no operation: beside it, results have the long form


class TablesTest(unittest.TestCase):
    """The numbers of the document are those of the program."""

    def test_each_chapter_is_in_the_table_of_contents(self):
        for name in FILES:
            text = (ROOT / name).read_text(encoding="utf-8")
            contents, *chapters = re.split(r"^## ", text, flags=re.MULTILINE)
            links = re.findall(r"\[([^]]+)\]\(#", contents)
            with self.subTest(name):
                self.assertEqual([chapter.partition("\n")[0] for chapter in chapters], links)

    def test_numbers_and_names(self):
        for headings, expected in NUMBERS.items():
            with self.subTest(headings):
                rows = DOCUMENT.numbered(*headings)
                found = [(row["name"], int(row["number"])) for row in rows]
                self.assertEqual(found, [(name, int(n)) for name, n in expected.items()])

    def test_no_other_numbered_table(self):
        found = {heading for heading, tables in DOCUMENT.tables.items()
                 for rows in tables if rows and "number" in rows[0]}
        self.assertEqual(found, {heading for headings in NUMBERS for heading in headings})

    def test_errors_say_what_the_program_says(self):
        for row in DOCUMENT.numbered("Error codes", "Node and operator errors"):
            code = ErrorCode(int(row["number"]))
            with self.subTest(code.name):
                self.assertEqual(row["meaning, and what to do"], ERROR_MEANING[code])

    def test_after_which_errors_to_send_again(self):
        text = " ".join(DOCUMENT.text.split())
        for where, expected in (("the same node", client_session.RETRY_HERE),
                                ("another node", client_session.RETRY_ELSEWHERE)):
            found = re.search(rf"Retry at {where} after ([A-Z_, and]+)\.", text)
            codes = {ErrorCode[name] for name in re.findall(r"[A-Z_]+", found[1])}
            self.assertEqual(codes, expected)

    def test_limits(self):
        # In the two tables, and beside the names elsewhere: `name` (value).
        found = [(row["name"].strip("`"), row["value"]) for heading in ("Limits", "Node limits")
                 for row in DOCUMENT.tables[heading][0]]
        found += re.findall(r"`([a-z_]+)` \(([\d,]+)\)", " ".join(DOCUMENT.text.split()))
        expected = dict(OTHER_LIMITS)
        for config in (WireConfig(), MachineConfig()):
            expected |= {name: getattr(config, name) for name in config.__dataclass_fields__}
        self.assertEqual({(name, int(value.replace(",", ""))) for name, value in found},
                         set(expected.items()))
        self.assertEqual(frames.FRAME_BYTES_MAX, WireConfig().frame_bytes_max)
        self.assertLessEqual(address.HOST_BYTES_MAX, 0xFFFF)

    def test_limits_that_are_named_exist(self):
        known = {*OTHER_LIMITS, *WireConfig.__dataclass_fields__,
                 *MachineConfig.__dataclass_fields__}
        known |= {row["field"] for rows in DOCUMENT.layouts().values() for row in rows}
        known |= {name for heading in ("Node statistics", "Queue statistics",
                                       "Reported limits")
                  for row in DOCUMENT.tables[heading][0]        # test_statistics.py
                  for name in re.findall(r"`(\w+)`", row["name"])}
        known |= {name for tables in DOCUMENT.tables.values() for rows in tables for row in rows
                  for name in re.findall(r"`(\w+)`", row.get("column", ""))}
        named = set(re.findall(r"`([a-z_]+_(?:max|ms|s|bytes))`", DOCUMENT.text))
        self.assertLessEqual(named, known)

    def test_sentences(self):
        text = " ".join(DOCUMENT.text.split())
        for sentence in SENTENCES:
            with self.subTest(sentence):
                self.assertIn(sentence, text)

    def test_types(self):
        (rows,) = DOCUMENT.tables["Types"]
        found = {row["type"]: row["bytes"] for row in rows}
        numbers = [f"`{kind}`" for kind in SIZES if kind != "flag"]
        sizes = [str(size) for kind, size in SIZES.items() if kind != "flag"]
        self.assertEqual(found[", ".join(numbers)], f"an integer of {', '.join(sizes)} bytes")
        self.assertTrue(found["`flag`"].startswith(f"{SIZES['flag']} byte: "))
        for kind, value in (("string", "é"), ("name", b"abc"), ("text", b"")):
            length = re.match(r"an? `(u\d+)` with the length in bytes", found[f"`{kind}`"])[1]
            self.assertEqual(encode(kind, value)[:SIZES[length]],
                             encode(length, len(encode(kind, value)) - SIZES[length]))
        self.assertEqual(encode("string", "é"), requests.pack_string("é"))
        self.assertEqual(encode("name", b"abc"), commands.encode_size(b"abc")[5:])

    def test_defaults_of_settings(self):
        found = {int(row["number"]): row["default"] for row in DOCUMENT.numbered("Settings")}
        self.assertEqual(found, {setting: f"{value:,}" if value != b"" else "empty" for
                                 setting, value in queuecommands.SETTING_DEFAULTS.items()})

    def test_formats_of_files(self):
        self.assertEqual(metafile.FORMAT, records.FORMAT)
        rows = [row for rows in DOCUMENT.layouts().values() for row in rows
                if row["field"] == "format"]
        self.assertEqual([row["meaning"] for row in rows], [str(metafile.FORMAT)] * 5)

    def test_quorum_rules(self):
        rounding = {"floor": math.floor, "ceil": math.ceil}
        for row in DOCUMENT.numbered("Quorum rules"):
            name, divisor, more, capped = re.fullmatch(
                r"(floor|ceil)\(n / (\d+)\) \+ (\d+)(, and never more than n)?",
                row["quorum"]).groups()
            for n in range(1, 50):
                expected = rounding[name](n / int(divisor)) + int(more)
                with self.subTest(row["name"], n=n):
                    self.assertEqual(quorum(n, int(row["number"])),
                                     min(n, expected) if capped else expected)

    def test_where_operations_are_allowed(self):
        samples = {
            Operation.ENQUEUE: commands.encode_enqueue(b"q", [b"m"]),
            Operation.DEQUEUE: commands.encode_dequeue(b"q"),
            Operation.EXECUTE: commands.encode_execute([]),
            Operation.PEEK: commands.encode_peek(b"q"), Operation.SIZE: commands.encode_size(b"q"),
            Operation.QUEUES: commands.encode_queues(), Operation.CLOSE: commands.encode_close(),
            Operation.CANCEL: commands.encode_cancel(b"s" * 16, 1),
            Operation.TIME: commands.encode_time(),
            Operation.ENQUEUE_WITH: queuecommands.encode_enqueue_with(b"q", [b"m"], 1),
            Operation.LEASE: queuecommands.encode_lease(b"q", 1_000),
            Operation.ACK: queuecommands.encode_ack([(1, 1)]),
            Operation.NACK: queuecommands.encode_nack([(1, 1)]),
            Operation.RELEASE: queuecommands.encode_release([(1, 1)]),
            Operation.REJECT: queuecommands.encode_reject([(1, 1)]),
            Operation.EXTEND: queuecommands.encode_extend([(1, 1)], 1_000),
            Operation.CONFIGURE: queuecommands.encode_configure(b"q", {2: 1}),
            Operation.DELETE_QUEUE: queuecommands.encode_delete_queue(b"q"),
            Operation.PURGE: queuecommands.encode_purge(b"q", 1),
            Operation.REDRIVE: queuecommands.encode_redrive(b"q"),
            Operation.DESCRIBE: queuecommands.encode_describe(b"q"),
            Operation.LEASES: queuecommands.encode_leases(b"q", 1),
            Operation.INSPECT: queuecommands.encode_inspect(b"q", 1),
            Operation.PURGE_WITH: queuecommands.encode_purge_with(b"q", 1, True),
            Operation.REDRIVE_WITH: queuecommands.encode_redrive_with(b"q"),
            Operation.KV_GET: kvcommands.encode_kv_get(b"k"),
            Operation.KV_PUT: kvcommands.encode_kv_put(b"k", b"v"),
            Operation.KV_DELETE: kvcommands.encode_kv_delete(b"k"),
            Operation.KV_LIST: kvcommands.encode_kv_list(),
            Operation.TOKEN_PUT: tokens.encode_token_put("t", 1, b"", 0, 0),
            Operation.TOKEN_DELETE: tokens.encode_token_delete("t"),
            Operation.TOKENS: tokens.encode_tokens(),
            Operation.FORBIDDEN: tokens.encode_forbidden(),
            Operation.SEND: jobs.encode_send(jobs.Send(b"q", [b"m"])),
            Operation.ACK_WITH: jobs.encode_ack_with((1, 1), b""),
            Operation.SUBSCRIBE: topics.encode_subscribe(b"q", b"t"),
            Operation.SUBSCRIPTIONS: topics.encode_subscriptions(),
            Operation.SCHEDULE: schedules.encode_schedule(schedules.Schedule(b"q", b"s")),
            Operation.SCHEDULES: schedules.encode_schedules(),
            Operation.SCHEDULE_GET: schedules.encode_schedule_get(b"q", b"s"),
            Operation.CANCEL_MESSAGES: messagecommands.encode_cancel_messages(b"q", [1]),
            Operation.PROMOTE: messagecommands.encode_promote(b"q", [1]),
            Operation.PROMOTE_WITH: messagecommands.encode_promote(
                b"q", [1], messagecommands.NewDelay(1)),
            Operation.RESTORE: restores.encode_restore(restores.RestoreOptions(b"q"), [b"m"]),
            Operation.LIST_MESSAGES: listings.encode_list_messages(listings.Query(b"q")),
            Operation.RECEIVE: receives.encode_receive(b"q", 1, 0, 1, b"", receives.LATE),
            Operation.SETTLE: receives.encode_settle(receives.Settle(b"q", [(1, 1)], None)),
            Operation.WAITERS: listings.encode_waiters(b"q", 1),
            Operation.TICK: schedules.encode_tick(schedules.Tick(b"q", b"s", 1, 0, 1, 0)),
            Operation.THROTTLE: encode_throttle(Allowance()),
            Operation.TRANSACT: transactions.encode_transact([], []), **SHARD_COMMANDS}
        for older in (Operation.LEASE, Operation.INSPECT, Operation.DESCRIBE):
            newest = queuecommands.newest_form(samples[older])
            samples[Operation(newest[4])] = newest
        for row in DOCUMENT.numbered("Operations", "Internal commands"):
            command = samples[Operation(int(row["number"]))]
            allowed = row["allowed in"].split(", ")
            machine = Machine(MachineConfig(), WireConfig())
            machine.state_version = STATE_VERSION
            status = {
                "REQUEST": status_of(machine, requests.NO_SESSION, command),
                "REQUEST with a session": status_of(machine, b"s" * 16, command),
                "EXECUTE": status_of(machine, requests.NO_SESSION,
                                     commands.encode_execute([command])),
                "TRANSACT": status_of(machine, requests.NO_SESSION,
                                      transactions.encode_transact([], [command])),
                "READ": machine.read(command)[0],
                "internal session": status_of(machine, requests.INTERNAL_SESSION, command)}
            for place, found in status.items():
                may = (place in allowed or place.startswith("REQUEST") and "REQUEST" in allowed
                       or place == "TRANSACT" and "EXECUTE" in allowed)
                with self.subTest(row["name"], place=place):
                    self.assertEqual(found != Status.UNKNOWN, may)


def run(machine: Machine, body: bytes) -> requests.Reply:
    """The machine's reply to a REQUEST in a batch of its own."""
    batch = commands.encode_batch(machine.time_ms, [body])
    (reply,) = machine.apply(
        encode_entry(machine.applied_index + 1, 1, EntryKind.BATCH, batch)).replies
    return requests.decode_reply(reply)


def status_of(machine: Machine, session: bytes, command: bytes) -> int:
    """The status of one command."""
    reply = run(machine, requests.encode_request(session, 1, 0, [command]))
    return Status.OK if reply.results is None else reply.results[0][0]


class LayoutsTest(unittest.TestCase):
    """A layout table, filled, is what the program decodes and encodes."""

    def filled(self, headings: tuple[str, ...]) -> tuple[bytes, dict]:
        data, values = b"", {}
        for heading in headings:
            more, found = fill(DOCUMENT.layouts()[heading], LAYOUTS[headings].given)
            data += more
            values |= found
        seal = LAYOUTS[headings].seal
        return seal(data) if seal else data, values

    def test_every_layout_is_known(self):
        self.assertEqual({heading for headings in LAYOUTS for heading in headings},
                         set(DOCUMENT.layouts()))

    def test_every_layout_is_what_the_program_reads_and_writes(self):
        for headings, layout in LAYOUTS.items():
            with self.subTest(headings):
                data, values = self.filled(headings)
                fields = {name: value for name, value in values.items()
                          if name != "zero" and name not in layout.unseen}
                decoded = layout.decode(data)
                decoded.pop("from_file", None)      # of an Append, never on the wire
                self.assertEqual(decoded, fields)
                self.assertEqual(layout.again(data), data)

    def test_offsets(self):
        for heading, rows in DOCUMENT.layouts().items():
            offset = 0
            for row in rows:
                with self.subTest(heading, field=row["field"]):
                    self.assertEqual(row["at"], "" if offset is None else str(offset))
                size = size_of(row["type"])
                offset = None if offset is None or size is None else offset + size

    def test_zeros_are_not_looked_at(self):
        data, _ = self.filled(("HELLO",))
        other = data[:3] + b"\xff" + data[4:]
        self.assertEqual(requests.decode_hello(other), requests.decode_hello(data))
        headings = ("Frame",)
        data, _ = self.filled(headings)
        other = LAYOUTS[headings].seal(data[:10] + b"\xff\xff" + data[12:])
        self.assertEqual(FrameReader().feed(other), FrameReader().feed(data))


class ExamplesTest(unittest.TestCase):
    """The examples are what the program sends, and say what they show."""

    def test_every_kind_and_operation_has_an_example(self):
        shown = {example.label or Kind(example.data[9]).name for example in DOCUMENT.examples}
        operations = set(Operation.__members__) - {"CANCEL", "TIME", "TICK", "THROTTLE",
                                                   "FORBIDDEN"}
        self.assertLessEqual(set(Kind.__members__) | operations, shown)

    def test_the_tables_take_each_apart(self):
        asked: list[int] = []           # operations whose results come next
        for example in DOCUMENT.examples:
            with self.subTest(example.heading, label=example.label):
                parts = Parts(example.data, layout_of(example), list(asked))
                asked = parts.commands or asked
                self.assertEqual([data for data, _ in example.fields],
                                 [data for _, data in parts.found])
                if example.label in Kind.__members__:
                    self.assertEqual(example.data[9], Kind[example.label])
                elif example.label in Operation.__members__:
                    self.assertEqual(example.data[4], Operation[example.label])
                elif example.label in Status.__members__:
                    self.assertEqual(example.data[4], Status[example.label])
                for (name, data), (_, note) in zip(parts.found, example.fields):
                    if not example.label:
                        self.check_note(name, data, note)

    def check_note(self, field: str, data: bytes, note: str) -> None:
        """A note is the name of the field, of one of several, and its value."""
        name, _, value = note.partition(" ")
        self.assertIn(name, (field, field.removesuffix("s")))
        number = re.fullmatch(r"(\d+)(?:: (\w+))?", value)
        if number:
            self.assertEqual(int(number[1]), int.from_bytes(data, "big"))
        elif value:
            self.assertTrue(value[0] == value[-1] == '"' and data.endswith(value[1:-1].encode()))
        else:
            self.assertIn(name, NOT_SHOWN)
        tables = {"kind": Kind, "operation": Operation, "status": Status, "code": ErrorCode}
        if name in tables:
            self.assertEqual(tables[name][number[2]], int(number[1]))
        elif name == "form":
            self.assertEqual(NUMBERS["Forms of a REPLY",][number[2]], int(number[1]))

    def test_each_is_decoded_and_encoded_again(self):
        asked = b""
        for example in DOCUMENT.examples:
            with self.subTest(example.heading, label=example.label):
                if example.label in Operation.__members__:
                    asked = example.data
                    again = b"".join(commands_again(asked, 0))
                elif example.label in Status.__members__:
                    again = result_again(Operation(asked[4]).name, example.data)
                else:
                    again = FILES_AGAIN.get(example.label, frame_again)(example.data)
                self.assertEqual(again.hex(" "), example.data.hex(" "))

    def test_results_are_what_a_machine_answers(self):
        """All examples are one story, in the order of the document."""
        machine = Machine(MachineConfig(), WireConfig())
        machine.state_version = STATE_VERSION
        machine.time_ms = EXAMPLE_TIME_MS
        expected, sequence, pairs = None, 1, 0
        for example in DOCUMENT.examples:
            label, data = example.label, example.data
            body = data[frames.HEADER_BYTES:]
            kind = data[9] if label in ("", *Kind.__members__) else None
            with self.subTest(example.heading, label=label):
                if kind == Kind.REQUEST:
                    expected = run(machine, body)
                elif kind == Kind.READ:
                    expected = machine.read(requests.decode_read(body)[1])
                elif label in Operation.__members__:
                    pieces = [data] if label.startswith(ALONE) else [data, NO_COMMAND]
                    reply = run(machine, requests.encode_request(
                        EXAMPLES_SESSION, sequence, sequence - 1, pieces))
                    expected = reply.results[0]
                    sequence += len(pieces)
                elif kind == Kind.REPLY:
                    self.assertEqual(requests.decode_reply(body), expected)
                    pairs += 1
                elif kind == Kind.READ_REPLY:
                    self.assertEqual(requests.decode_read_reply(body)[1:], expected)
                    pairs += 1
                elif label in Status.__members__:
                    self.assertEqual((data[4], data[5:]), expected)
                    pairs += 1
        self.assertGreater(pairs, len(Operation))

    def test_the_founding_entry_is_what_founders_write(self):
        (example,) = [e for e in DOCUMENT.examples if e.label == "entry"]
        members = decode_membership(decode_entry(example.data).payload).members
        addresses = [member.address for member in members]
        first, *others = members
        founders = Founders(first.node_id, first.address, addresses, QuorumRule.MAJORITY)
        for member in others:
            founders.learn(member.address, member.node_id, bytes(16))
        self.assertEqual(founders.entry_1()[1].data, example.data)


def layout_of(example: Example) -> str:
    """The heading of the layout that an example shows."""
    if example.label in Operation.__members__:
        return "Command"
    if example.label in Status.__members__:
        return "Result"
    return FILE_LAYOUTS.get(example.label, "Frame")


if __name__ == "__main__":
    unittest.main()
