"""`inspect` with --state, --id, --find and --after, and the commands `cancel` and `promote`."""

import dataclasses
import json
import re
import shlex
import unittest
from unittest import mock

from raftnet.cli import parsers
from raftnet.cli.commands import listing, singlemessages
from raftnet.cli.display.replayed import Replay
from raftnet.client import Client, ErrorCode, NoAnswerError, RefusedError
from tests.cli.commandlines import CommandLineCase
from tests.client.clustertime import ClusterTime
from tests.report.celerymessages import CALL, TASK_ID, celery_message
from tests.support.fakenode import SILENT_AFTER

HOSTILE = "a\x1b[2J\r\n7\t\x9b\u202e\udcffz"
ESCAPED = r"a\x1b[2J\r\n7\t\x9b\u202e\xffz"


class MessagesCase(CommandLineCase):
    def setUp(self):
        super().setUp()
        self.time = ClusterTime(self.cluster)
        self.time.let_pass(1)
        self.client = self.enterContext(Client([self.leader.address]))
        self.queue = self.client.queue("default")
        # Building the parser takes most of a command's time.
        self.enterContext(mock.patch("raftnet.cli.commandline.build_parser", lambda _: self.parser))

    @classmethod
    def setUpClass(cls):
        cls.parser = parsers.build_parser()

    def typed(self, line):
        return self.run_words("-s", self.leader.address, *shlex.split(line))

    def ids(self, line):
        return [int(found) for found in re.findall(r"(?m)^\d+", self.typed(line)[1])]

    def fill(self):
        """Make 1 leased, 2 retrying, 3 dead, 4 ready, 5 behind and 6 scheduled."""
        self.queue.enqueue_batch(["run", "retry", "die"])
        self.queue.enqueue_batch(["first", "second"], group="g", keep_s=600)
        self.queue.enqueue("later", delay_s=7_200)
        _, retried, dead = self.queue.lease(600, 3, consumer="w1")
        retried.nack(90, "Timeout")
        dead.reject("KeyError: 'iban'")
        self.time.let_pass(30)
        self.client.kv_put("time", "passed")

    def limit_page_work(self, work):
        executor = self.cluster.machine.executor
        executor.config = dataclasses.replace(executor.config, page_work_max=work)


class InspectTest(MessagesCase):
    def test_the_next_command_keeps_a_control_character(self):
        self.queue.enqueue_batch(["a\tb"] * 2)
        self.assertIn(r"--find $'a\011b' -n 1", self.typed("inspect --find 'a\tb' -n 1")[2])

    def test_each_state_has_its_details(self):
        self.fill()
        status, out, err = self.typed("inspect --state all")
        self.assertEqual((status, err), (0, ""))
        self.assertEqual(
            out.splitlines(),
            [
                "4\tready\tpriority 0\tdeliveries 0\tgroup g\tfirst",
                "2\tdelayed\tpriority 0\tdeliveries 1\tdue in 60 s\tretry",
                "    nacked 30 s ago, entry 5, delivery 1, held 0 s, by w1: Timeout",
                "6\tdelayed\tpriority 0\tdeliveries 0\tdue in 7170 s\tlater",
                (
                    "1\tleased\tpriority 0\tdeliveries 1\treceipt 1:1\theld 30 s\t"
                    "lease ends in 570 s\tby w1\trun"
                ),
                "5\tbehind\tpriority 0\tdeliveries 0\tgroup g\tsecond",
            ],
        )
        for state, ids in (
            ("ready", [4]),
            ("Delayed", [2, 6]),
            ("scheduled", [6]),
            ("retrying", [2]),
            ("leased", [1]),
            ("behind", [5]),
            ("dead", [3]),
        ):
            self.assertEqual(self.ids(f"inspect --state {state}"), ids, state)
        self.assertIn(
            "\tsent 30s ago\tdue in 1h59m30s\t",
            self.run_on_terminal("inspect", "--id", "6", "--sent")[1],
        )
        self.assertEqual(self.typed("inspect")[1], "4\tpriority 0\tdeliveries 0\tgroup g\tfirst\n")

    def test_a_waiting_job_is_not_retrying(self):
        self.queue.enqueue("nap")
        self.client.release(self.queue.lease(600), 90)
        self.assertEqual(
            self.typed("inspect --state waiting")[1],
            "1\tdelayed\tpriority 0\tdeliveries 0\tdue in 90 s\tnap\n",
        )
        self.assertIn("1\twaiting\t", self.run_on_terminal("inspect", "--state", "delayed")[1])
        (found,) = json.loads(self.typed("inspect --id 1 --json")[1])
        self.assertEqual((found["waiting"], found["retrying"]), (True, False))
        self.assertEqual(self.typed("inspect --state retrying")[:2], (3, ""))

    def test_a_terminal_and_json_show_the_name_of_a_task(self):
        names = {
            b'{"task": "resize", "args": []}': "resize",
            b'\n{ "task"\t:"a\\"\xc3\xa9"': 'a"é',
            b'{"task":"\\u001b[2J\\t\\ud800"}': "\x1b[2J\t\\ud800",
            b'{"task": 7}': None,
            b'{"task": "cut': None,
            b'{"task": "\xff"}': None,
            b'{"task": "\\q"}': None,
            b'{"task": ""}': None,
            b'{"a": {"task": "inner"}}': None,
        }
        self.queue.enqueue_batch(list(names))
        for more in ("", "--state all"):
            found = json.loads(self.typed(f"inspect --json {more}")[1])
            self.assertEqual([each.get("task") for each in found], list(names.values()))
            out = self.run_on_terminal("inspect", *more.split())[1]
            self.assertEqual(
                re.findall("\ttask ([^\t]*)", out), ["resize", 'a"é', r"\x1b[2J\t\ud800"]
            )
            self.assertNotIn("\ttask ", self.typed(f"inspect {more} -n 1")[1])

    def test_a_terminal_shows_the_call_of_a_celery_message(self):
        def shown(*options):
            return self.run_on_terminal("-s", self.leader.address, "inspect", *options)[1]

        stored = celery_message().decode()
        self.queue.enqueue(stored)
        cells = f"task shop.add\tpriority 0\tdeliveries 0\t{CALL}"
        self.assertEqual(shown(), f"1\t{cells}\n")
        self.assertEqual(shown("--find", TASK_ID), f"1\tready\t{cells}\n")
        self.assertEqual(
            shown("--id", "1").splitlines(),
            [f"1\tready\t{cells}", f"Celery task id: {TASK_ID}", f"stored message: {stored}"],
        )
        self.queue.lease(60)[0].reject("no")
        self.assertIn(f"\tfrom default\t{CALL}\n", shown("--state", "dead"))

    def test_scripts_get_a_celery_message_as_it_is_stored(self):
        stored = celery_message().decode()
        self.queue.enqueue(stored)
        self.queue.enqueue("plain")
        cells = f"priority 0\tdeliveries 0\t{stored}\n"
        self.assertEqual(self.typed("inspect -n 1")[1], f"1\t{cells}")
        self.assertEqual(self.typed("inspect --id 1"), (0, f"1\tready\t{cells}", ""))
        found = json.loads(self.typed("inspect --json")[1])
        self.assertEqual(found[0]["text"], stored)
        self.assertEqual(found[0].keys(), found[1].keys())

    def test_an_id_is_found_in_any_state_and_among_the_dead_letters(self):
        self.fill()
        found = [
            json.loads(self.typed(f"inspect --json --id {number}")[1])[0]
            for number in ("1:1", 3, 5)
        ]
        self.assertEqual(
            [(each["id"], each["state"], each["queue"]) for each in found],
            [(1, "leased", "default"), (3, "dead", "default.dead"), (5, "behind", "default")],
        )
        self.assertEqual(found[1]["history"][0]["text"], "KeyError: 'iban'")
        status, out, err = self.typed("inspect --id 99")
        about_messages, about_history = err.splitlines()
        self.assertEqual((status, out), (3, ""))
        self.assertIn("no message 99 in queue 'default' or 'default.dead'", about_messages)
        self.assertIn("the history of queue 'default' is off or empty", about_history)
        for line, out, text in (
            ("--id 99 --json", "[]\n", "no message 99"),
            ("--id 3 --state ready", "", "no ready message 3 in queue 'default' matches"),
            ("-q default.dead --state dead", "", "has no dead-letter queue"),
        ):
            found = self.typed(f"inspect {line}")
            self.assertEqual((*found[:2], found[2].count("\n")), (3, out, 1), line)
            self.assertIn(text, found[2])

    def test_a_forbidden_dead_letter_queue_is_not_searched_for_an_id(self):
        def inspect(queue, *arguments, **options):
            if queue.name == "other":
                raise RefusedError(ErrorCode.FORBIDDEN, "FORBIDDEN: outside the prefix")
            return original(queue, *arguments, **options)

        original = listing.list_messages
        self.queue.configure(dead_letter="other")
        with mock.patch.object(listing, "list_messages", inspect):
            status, _, err = self.typed("inspect --id 1")
            self.assertEqual(self.typed("inspect --state dead")[0], 1)
        self.assertEqual(status, 3)
        self.assertIn("no message 1 in queue 'default':", err)

    def test_a_search_covers_all_states_and_points_to_the_dead_letters(self):
        self.fill()
        self.assertEqual(self.ids("inspect --find T"), [4, 2, 6])
        status, out, err = self.typed("inspect --find keyerror")
        self.assertEqual((status, out), (3, ""))
        advised = re.search(r"holds 1 message: search it with `python3 mqclient.py (.*)`", err)
        self.assertEqual(self.ids(advised[1]), [3])
        self.assertIn(
            "no matching ready messages in queue 'default'; it has 1 ready, 1 scheduled",
            self.run_on_terminal("inspect", "--state", "ready", "--find", "x")[1],
        )

    def test_the_advised_commands_reach_every_match_once_and_no_empty_page(self):
        self.limit_page_work(3)
        ids = self.queue.enqueue_batch(["it's a", "b", "b", "b"] * 4, delay_s=60)
        line, pages = 'inspect -n 2 --st delayed --find "it\'s a"', []
        while line:
            status, out, err = self.typed(line)
            pages.append([int(row.split()[0]) for row in out.splitlines()])
            self.assertEqual(status, 0)
            self.queue.cancel(pages[-1])  # a cursor outlives its message
            line = err.partition("for the next page, run: python3 mqclient.py ")[2]
        self.assertEqual(pages, [ids[0:8:4], ids[8::4]])

    def test_scripts_continue_after_a_cursor_or_an_id(self):
        self.queue.enqueue_batch(list("abc"))
        first, _ = json.loads(self.typed("inspect --json --state ready -n 2")[1])
        self.assertEqual(self.ids(f"inspect --after {first['cursor']}"), [2, 3])
        self.assertEqual(self.ids("inspect --after 2"), [3])
        self.assertEqual(self.typed("inspect --after 3"), (3, "", ""))
        self.assertTrue(
            self.run_in_process("inspect --state ready -n 1")[1].endswith(
                f"run: inspect --state ready -n 1 --after {first['cursor']}\n"
            )
        )

    def test_a_long_listing_is_printed_as_it_arrives_and_can_be_continued(self):
        def inspect(queue, *arguments, **options):
            if options["after"]:
                raise stop
            return original(queue, *arguments, **options)

        original = listing.list_messages
        self.limit_page_work(3)
        ids = self.queue.enqueue_batch(["a"] * 8)
        for stop, expected in ((KeyboardInterrupt(), 130), (NoAnswerError("timeout", True), 4)):
            with self.subTest(expected):
                with mock.patch.object(listing, "list_messages", inspect):
                    status, out, err = self.typed("inspect --find a -n all --json")
                self.assertEqual((status, len(json.loads(out))), (expected, 3))
                rest = self.typed(err.partition("to continue, run: python3 mqclient.py ")[2])[1]
                self.assertEqual([each["id"] for each in json.loads(rest)], ids[3:])

    def test_users_text_is_escaped(self):
        self.queue.enqueue(HOSTILE)
        self.queue.lease(60)[0].nack(0, reason=HOSTILE)
        self.queue.lease(60, consumer=HOSTILE)
        first, event = self.typed("inspect --id 1")[1].splitlines()
        self.assertEqual(first.split("\t")[-2:], [f"by {ESCAPED}", ESCAPED])
        self.assertTrue(event.endswith(f": {ESCAPED}"), event)

    def test_invalid_arguments(self):
        for line, text in (
            ("--state redy", "did you mean ready?"),
            ("--find ''", "1 to 255 bytes, got 0"),
            (f"--find {'é' * 128}", "got 256"),
            ("--id 1 --after 1", "not allowed with"),
            ("--after next", "a message id or the cursor"),
            ("--after 9", "has no message 9"),
            ("--state leased --after ready.0.1", "among the ready messages"),
            ("-n 1001", "add --state ready"),
            ("-n all", "add --state ready"),
        ):
            status, out, err = self.typed(f"inspect {line}")
            self.assertEqual((status, out), (2, ""), line)
            self.assertIn(text, err)


class ChangeTest(MessagesCase):
    def test_cancel(self):
        self.fill()
        self.assertEqual(self.typed("cancel 4 2 4"), (0, "4 cancelled\n2 cancelled\n", ""))
        self.assertEqual(self.ids("inspect"), [5])
        status, out, _ = self.typed("result 4 --json")
        self.assertEqual(
            (status, json.loads(out)), (1, {"id": 4, "state": "failed", "reason": "cancelled"})
        )
        status, out, err = self.typed("cancel 1:1 4 6")
        self.assertEqual((status, out), (1, "1 leased\n4 unknown\n6 cancelled\n"))
        self.assertRegex(err, "^.*1 of 3 messages is leased: .*\n.*1 of 3 messages is unknown.*\n$")

    def test_cancel_running(self):
        self.fill()
        self.assertIn("`cancel --running` stops", self.typed("cancel 1")[2])
        self.assertEqual(self.typed("cancel --running 1 4"), (0, "1 stopping\n4 cancelled\n", ""))
        self.assertEqual(self.typed("cancel --running 4")[:2], (1, "4 unknown\n"))

    def test_promote(self):
        self.fill()
        self.assertEqual(self.typed("promote 6"), (0, "6 promoted\n", ""))
        status, out, err = self.typed("promote --json 1 2 4 5 99")
        self.assertEqual((status, err.count("\n")), (1, 4))
        self.assertEqual(
            {each["id"]: each["outcome"] for each in json.loads(out)},
            {1: "leased", 2: "promoted", 4: "ready", 5: "behind", 99: "unknown"},
        )
        self.assertEqual(self.ids("inspect"), [4, 6, 2])

    def test_promote_with_a_delay(self):
        self.fill()
        self.assertEqual(self.typed("promote --delay 2d 6"), (0, "6 promoted\n", ""))
        now_ms, (message,) = self.queue.inspect(id=6)
        self.assertEqual(round((message.due_ms - now_ms) / 3_600_000), 48)
        self.assertEqual(self.typed("promote --delay 31d 6")[0], 2)
        self.cluster.machine.state_version = 5
        self.assertIn("upgrade raftnet on all nodes", self.typed("promote --delay 1s 6")[2])

    def test_the_advice_for_a_dead_letter_works(self):
        self.queue.configure(dead_letter="-my $failed")
        self.fill()
        status, out, err = self.typed("promote 3")
        self.assertEqual((status, out, err.count("\n")), (1, "3 unknown\n", 1))
        retry, delete = re.findall("`(.*?)`", err)
        self.client.queue("other").configure(dead_letter="-my $failed")
        self.assertNotIn("dead letter", self.typed("cancel -q other 3")[2])
        self.assertEqual(self.typed(retry)[:2], (0, "1\n"))
        self.queue.lease(60, 2)[1].reject()
        self.assertEqual(self.typed(delete)[:2], (0, "3 cancelled\n"))

    def test_any_request_can_be_resumed(self):
        self.enterContext(mock.patch.object(singlemessages, "REQUEST_IDS_MAX", 2))
        self.queue.enqueue_batch(list("abcdef"))
        self.leader.script.extend([None, SILENT_AFTER])
        status, out, err = self.typed("--timeout 0.2 cancel 1 2 3 4 5 --json")
        self.assertEqual((status, [each["id"] for each in json.loads(out)]), (4, [1, 2]))
        resume = re.search(r"--resume \S+", err)[0]
        self.assertEqual(self.typed(f"cancel 6 {resume}")[:2], (2, ""))
        self.assertEqual(
            self.typed(f"cancel 1 2 3 4 5 {resume}"),
            (0, "3 cancelled\n4 cancelled\n5 cancelled\n", ""),
        )
        self.assertEqual(self.cluster.messages(), [b"f"])

    def test_ids_are_never_guessed(self):
        self.queue.enqueue("a")
        for word, text in (
            ("1,234,567", "separate argument"),
            ("'1 000'", "separate argument"),
            ("-", "use xargs"),
            ("0", "got '0'"),
            (str(2**64), "a message id"),
        ):
            status, _, err = self.typed(f"cancel 1 {word}")
            self.assertEqual(status, 2, word)
            self.assertIn(text, err)
        self.assertEqual(self.run_words("cancel", "\ufeff1\r"), (0, "1 cancelled\n", ""))

    def test_transactions_and_the_log(self):
        self.fill()
        steps = [{"cancel": "default", "ids": [4, 5]}, {"promote": "default", "ids": [6]}]
        self.assertEqual(
            self.run_words("execute", json.dumps(steps))[1],
            '{"outcomes": ["cancelled", "cancelled"]}\n{"outcomes": ["promoted"]}\n',
        )
        self.run_in_process("cancel 1 6", "promote 2")
        replay = Replay()  # the fake cluster's log has no entry that sets the version
        replay._machine.state_version = self.cluster.machine.state_version
        with mock.patch("raftnet.cli.display.replayed.Replay", lambda: replay):
            log = self.typed("request_log")[1]
        self.assertIn("  cancel default ids 1 6 -> leased done\n", log)
        self.assertIn("  promote default ids 2 -> done\n", log)


if __name__ == "__main__":
    unittest.main()
