"""request_log: the log for people, with the results that are not in it."""

import json
import unittest
from unittest import mock

from raftnet.cli.display import replayed
from raftnet.cli.display.readablelog import ReadableLog
from raftnet.cli.display.replayed import Replay
from raftnet.raft.entry import Entry, EntryKind, encode_entry
from raftnet.raft.membership import Member, Membership, QuorumRule, encode_membership
from raftnet.report.entries import heading
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    queuecommands,
    requests,
    schedules,
    tokens,
    topics,
)
from raftnet.wire.frames import Kind
from raftnet.wire.operations import STATE_VERSION
from tests.cli.commandlines import CommandLineCase

SESSION, OTHER = b"s" * 16, b"o" * 16
A, B = Member(1, "a:1", True), Member(2, "b:2", True)


class Log:
    """Entries that are made one after the other, and the lines of each."""

    def __init__(self, readable: bool = False) -> None:
        self._index = 0
        self._replay, self._readable = Replay(), ReadableLog(readable)
        self.time_ms = 1_000

    def _lines(self, kind: int, payload: bytes) -> list[str]:
        self._index += 1
        entry = encode_entry(self._index, 7, kind, payload)
        lines = self._readable.lines(entry, self._replay.apply(entry))
        assert all(line.startswith(f"{self._index:6}     7  ") for line in lines)
        return [line[14:] for line in lines]

    def members(self, *members: Member, **more: object) -> list[str]:
        """Of an entry with that membership."""
        return self._lines(
            EntryKind.MEMBERSHIP, encode_membership(Membership(b"c" * 16, members, **more))
        )

    def batch(self, *bodies: bytes) -> list[str]:
        """Of an entry with these requests."""
        return self._lines(EntryKind.BATCH, commands.encode_batch(self.time_ms, list(bodies)))

    def request(self, first: int, *pieces: bytes, session: bytes = SESSION) -> list[str]:
        """Of an entry with one request."""
        return self.batch(requests.encode_request(session, first, 0, list(pieces)))


class Lines(unittest.TestCase):
    def setUp(self) -> None:
        self.log = Log()

    def test_groups_topics_and_schedules(self) -> None:
        log = Log(readable=True)
        log.members(A, founded=True, state_version=STATE_VERSION)
        send = jobs.encode_send(
            jobs.Send(b"q", [b"m"], dedup_ids=[b"d"], group=b"g\x1b", keep_ms=60_000)
        )
        subscribe = topics.encode_subscribe(b"q", b"remove")
        first, again, *others = log.request(
            1,
            send,
            send,
            subscribe,
            topics.encode_subscribe(b"q", b"remove", False),
            schedules.encode_schedule(schedules.Schedule(b"q", b"n", b"every 5s", b"UTC")),
            schedules.encode_schedule(schedules.Schedule(b"q", b"n")),
        )
        self.assertRegex(first, r'^enqueue q group "g\\u001b" keep 1m [^>]*$')
        self.assertEqual(again, f"{first} -> duplicate of message 1")
        self.assertEqual(
            others,
            [
                "subscribe q to remove",
                "unsubscribe q from remove",
                'schedule q n "every 5s" zone UTC ""',
                "unschedule q n",
            ],
        )

    def test_tokens(self) -> None:
        log = self.log
        log.members(A, founded=True, state_version=STATE_VERSION)
        revoke = tokens.encode_token_delete("shop")
        pieces = (
            tokens.encode_token_put("shop", 2, b"shop.", 0, 0xABC),
            revoke,
            revoke,
            tokens.encode_forbidden(),
        )
        self.assertEqual(
            [log.request(first, piece) for first, piece in enumerate(pieces, 1)],
            [
                ["token create shop role write prefix shop. -> id 0000000100000abc"],
                ["token revoke shop"],
                ["token revoke shop -> nothing"],
                ["forbidden -> FORBIDDEN"],
            ],
        )

    def test_a_membership_is_what_it_changes(self) -> None:
        log, rule = self.log, {"quorum_rule": QuorumRule.HALF_ROUNDED_UP_PLUS_ONE}
        learner = Member(2, "b:2", False)
        self.assertEqual(log.members(A, **rule), ["+ a:1"])
        self.assertEqual(log.members(A, **rule, founded=True), ["the cluster is founded"])
        rule["founded"] = True
        self.assertEqual(log.members(A, learner, **rule), ["+ b:2 (learner)"])
        self.assertEqual(log.members(A, B, **rule), ["b:2 votes now"])
        self.assertEqual(log.members(A, Member(2, "b:3", True), **rule), ["b:2 is at b:3 now"])
        self.assertEqual(
            log.members(Member(2, "b:3", True), Member(3, "c:4", False, True), **rule),
            ["- a:1, + c:4 (permanent learner)"],
        )

    def test_results(self) -> None:
        log = self.log
        log.members(A, founded=True, state_version=STATE_VERSION)
        enqueue, dequeue = commands.encode_enqueue, commands.encode_dequeue
        self.assertEqual(
            log.request(1, enqueue(b"q", [b"1", b"\x1b[31m"])), ['enqueue q "1" "\\u001b[31m"']
        )
        self.assertEqual(
            log.request(2, dequeue(b"q"), dequeue(b"q", 5), dequeue(b"q")),
            ['dequeue q -> "1"', 'dequeue q 5 -> "\\u001b[31m"', "dequeue q -> nothing"],
        )
        condition = kvcommands.Condition(kvcommands.ConditionKind.EQUALS, b"x")
        self.assertEqual(
            log.request(
                5,
                kvcommands.encode_kv_put(b"k", b"v", 0, kvcommands.NO_CONDITION),
                kvcommands.encode_kv_put(b"k", b"w", 0, condition),
                commands.encode_execute([enqueue(b"q", [b"2"]), dequeue(b"q")]),
            ),
            [
                'kv put k "v" -> version 1',
                'kv put k "w" if equals "x" -> CONFLICT version 1 "v"',
                'execute [enqueue q "2"; dequeue q 1] -> [done; "2"]',
            ],
        )
        twice = queuecommands.encode_enqueue_with(b"q", [b"d"], 0, 0, 0, [b"id"])
        self.assertEqual(
            log.request(8, twice, twice)[1], 'enqueue q "d" (dedup "id") -> there already: 4'
        )

    def test_a_wait_is_answered_by_a_later_entry(self) -> None:
        log, waits = self.log, commands.encode_dequeue(b"q", 1, 5_000)
        self.assertEqual(log.request(1, waits), ["dequeue q, waits up to 5 s"])
        self.assertEqual(
            log.request(1, commands.encode_enqueue(b"q", [b"x"]), session=OTHER),
            ['enqueue q "x"', 'dequeue q, waiting since entry 1 -> "x"'],
        )
        self.assertEqual(log.request(2, waits), ["dequeue q, waits up to 5 s"])
        log.time_ms += 5_000
        self.assertEqual(
            log.request(1, commands.encode_time(), session=requests.INTERNAL_SESSION),
            ["dequeue q, waiting since entry 3 -> nothing"],
        )
        self.assertEqual(
            log.batch(
                requests.encode_request(SESSION, 3, 0, [waits]),
                requests.encode_request(OTHER, 2, 0, [commands.encode_enqueue(b"q", [b"y"])]),
            ),
            ['dequeue q, waits up to 5 s -> "y"', 'enqueue q "y"'],
        )

    def test_what_was_sent_again_or_refused(self) -> None:
        enqueue = commands.encode_enqueue(b"q", [b"1"])
        self.log.request(1, enqueue)
        self.assertEqual(
            self.log.request(1, enqueue), ['enqueue q "1" (sent again: not done twice)']
        )
        self.assertEqual(self.log.request(5, enqueue), ['enqueue q "1" -> refused: OUT_OF_ORDER'])

    def test_ends_of_sessions_have_no_line(self) -> None:
        self.log.request(1, commands.encode_enqueue(b"q", [b"1"]))
        self.assertEqual(self.log.request(2, commands.encode_close()), [])


class LinesOnATerminal(unittest.TestCase):
    def test_memberships(self) -> None:
        log, moved = Log(readable=True), Member(2, "b:3", False)
        self.assertEqual(
            [
                *log.members(A),
                *log.members(A, founded=True),
                *log.members(A, founded=True),
                *log.members(A, Member(2, "b:2", False), founded=True, target=("b:2",)),
                *log.members(B, founded=True),
                *log.members(A, moved, founded=True, state_version=2),
            ],
            [
                "add a:1",
                "the cluster has formed",
                "membership unchanged",
                "add b:2 (learner), start changing the members to b:2",
                "remove a:1, b:2 becomes a voter, membership change finished",
                (
                    "add a:1, b:2 moves to b:3, b:3 becomes a learner, upgrade the replicated "
                    "state to version 2"
                ),
            ],
        )

    def test_commands_and_results(self) -> None:
        log = Log(readable=True)
        log.members(A, founded=True, state_version=STATE_VERSION)
        enqueue = queuecommands.encode_enqueue_with(b"q", [b"d"], 0, 0, 3_600_000, [b"id"])
        lease, inspect, describe = map(
            queuecommands.newest_form,
            (
                queuecommands.encode_lease(b"q", 30_000),
                queuecommands.encode_inspect(b"q", 9),
                queuecommands.encode_describe(b"q"),
            ),
        )
        pieces = (
            enqueue,
            enqueue,
            inspect,
            lease,
            queuecommands.encode_leases(b"q", 9),
            commands.encode_dequeue(b"q", 1, 90_000),
        )
        self.assertEqual(
            [log.request(n, piece)[0] for n, piece in enumerate(pieces, 1)],
            [
                'enqueue q ttl 1h "d" (dedup "id")',
                'enqueue q ttl 1h "d" (dedup "id") -> duplicate of message 1',
                'inspect q limit 9 -> 1:"d"',
                'lease q count 1 for 30s -> 1:1 "d"',
                "leases q limit 9 -> 1:1 (expires in 30s)",
                "dequeue q, waits up to 1m30s",
            ],
        )
        (first,), (again,) = (log.request(1, describe, session=OTHER) for _ in range(2))
        self.assertRegex(first, "^describe q -> .* dedup-window 5m ")
        self.assertEqual(again, f"{first} (retried request, not executed again)")


class RequestLog(CommandLineCase):
    """The command."""

    def fill(self) -> None:
        """Four entries, one of them the end of a session."""
        self.run_words("enqueue", "1", "2")
        self.run_words("dequeue")

    def test_for_people(self) -> None:
        self.fill()
        status, out, err = self.run_words("request_log")
        self.assertEqual(
            (status, out.splitlines()),
            (
                0,
                [
                    " INDEX  TERM  COMMAND",
                    '     1     3  enqueue default "1" "2"',
                    '     3     3  dequeue default -> "1"',
                ],
            ),
        )
        self.assertEqual(
            err, "mqclient: 2 internal entries hidden; the log command prints all entries\n"
        )
        self.assertEqual(self.run_in_process("request_log()")[0], out)
        self.assertEqual(
            self.run_words("request_log", "--from", "3", "--limit", "1"),
            (0, ' INDEX  TERM  COMMAND\n     3     3  dequeue default -> "1"\n', ""),
        )

    def test_only_a_terminal_gets_the_readable_form(self) -> None:
        self.run_words("kv", "put", "k", "v", "--ttl", "90m")
        self.assertEqual(
            self.run_on_terminal("-s", self.leader.address, "log"),
            (
                0,
                """\
 INDEX  TERM  COMMAND
     1     3  kv put k "v" ttl 1h30m
     2     3  close
""",
            ),
        )
        self.assertEqual(
            self.run_words("log")[1], '1.0 3 kv_put k "v" ttl 5400000 ms\n2.0 3 close\n'
        )
        self.assertEqual(
            self.run_on_terminal("-s", self.leader.address, "--json", "log")[1],
            self.run_words("--json", "log")[1],
        )
        shown = self.run_on_terminal("request_log")[1]
        self.assertRegex(shown, 'kv put k "v" ttl 1h30m -> .*\nmqclient: 1 internal entry hidden')
        self.assertIn("ttl 5400000 ms -> ", self.run_words("request_log")[1])

    def test_the_heading_fits_the_indexes_of_a_restored_cluster(self) -> None:
        self.assertEqual(heading(1_956_157_324_337), "        INDEX  TERM  COMMAND")

    def test_nothing_from_there_on(self) -> None:
        self.fill()
        self.assertEqual(
            self.run_words("request_log", "--from", "9"),
            (0, "", "mqclient: the log has no entries at index 9 or later\n"),
        )

    def test_json_is_that_of_log(self) -> None:
        self.fill()
        out = self.run_words("--json", "log")[1]
        self.assertEqual(self.run_words("request_log", "--json")[1], out)
        self.assertEqual(len([json.loads(line) for line in out.splitlines()]), 4)

    def test_a_log_that_begins_with_a_snapshot(self) -> None:
        self.fill()

        def later(body: bytes) -> tuple[int, bytes]:
            first = max(requests.decode_log(body)[1], 3)
            held: list[Entry] = self.cluster.entries[first - 1 :]
            return Kind.LOG_REPLY, requests.encode_log_reply(3, 4, 5, [e.data for e in held])

        self.leader.handlers[Kind.LOG] = later
        _, out, err = self.run_words("request_log")
        self.assertEqual(out.splitlines()[1:], ["     3     3  dequeue default"])
        self.assertIn(
            "results are not shown for entry 3 and later: entries before 3 were "
            "compacted into a snapshot",
            err,
        )

    def test_a_log_that_is_too_large_to_be_replayed(self) -> None:
        self.fill()
        with mock.patch.object(replayed, "ENTRIES_MAX", 2):
            _, out, err = self.run_words("request_log")
            self.assertEqual(out.splitlines()[2], "     3     3  dequeue default")
            self.assertIn("results are not shown for entry 3 and later: ", err)
            self.assertEqual(
                self.run_words("request_log", "--from", "3")[1].splitlines()[1:],
                ["     3     3  dequeue default"],
            )


if __name__ == "__main__":
    unittest.main()
