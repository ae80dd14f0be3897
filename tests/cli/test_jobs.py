"""The command line for groups, limits, results, topics and schedules.

Most commands are typed at the prompt, which builds its parsers and its client only once.
"""

import io
import json
import shlex
import unittest
from unittest import mock

from raftnet.cli.editing import completion
from raftnet.client import Client, Job
from raftnet.client.core.endpoint import endpoint_of
from raftnet.errors import NoAnswerError
from raftnet.input.timetable import checked_rule, load_zone
from raftnet.wire import schedules
from tests.cli.commandlines import CommandLineCase
from tests.cli.test_completion import offered
from tests.thorough import only_thorough

HOSTILE = "a\x1b[2J\r\n\x9b\u202e\udcffz"
HAS_ZONES = load_zone("Europe/Berlin") is not None


class JobsCase(CommandLineCase):
    def out(self, *words, given=b""):
        status, out, err = self.run_words(*words, given=given)
        self.assertEqual((status, err), (0, ""), words)
        return out

    def document(self, *words):
        return json.loads(self.out(*words, "--json"))

    def assert_one_line(self, status, text, *words):
        found, out, err = self.run_words(*words)
        self.assertEqual((found, out, err.count("\n")), (status, "", 1), (words, err))
        self.assertIn(text, err)

    def tick(self, queue, name, following_s):
        """Do the leader's work, which the fake nodes do not."""
        now = self.cluster.machine.executor.schedules.by_key[queue, name]
        self.cluster.internal(
            schedules.encode_tick(
                schedules.Tick(queue, name, now.version, now.next_s, following_s, 0)
            )
        )


class Groups(JobsCase):
    def test_arguments_and_stdin_join_the_group_and_become_jobs(self):
        self.out("enqueue", "--group", "g", "--keep", "1h", "a", "b")
        self.assertEqual(
            self.out("enqueue", "--group", "h", "--keep", "1h", "-", given=b"c\nd\n"), "3\n4\n"
        )
        self.out("enqueue", "e")
        self.assertEqual(
            self.out("inspect").splitlines(),
            [
                "1\tpriority 0\tdeliveries 0\tgroup g\ta",
                "3\tpriority 0\tdeliveries 0\tgroup h\tc",
                "5\tpriority 0\tdeliveries 0\te",
            ],
        )
        for words in (["inspect"], ["dequeue", "--lease", "1m", "-n", "all"]):
            self.assertEqual(
                [each.get("group") for each in self.document(*words)], ["g", "h", None]
            )
        self.assertEqual(self.out("kv", "list").count("\tpending\n"), 4)
        self.assertIn(
            "behind an unfinished message of their group: 2", self.run_on_terminal("dequeue")[1]
        )

    def test_commands_for_all_messages_reach_those_behind(self):
        fill, expected = "enqueue --group g a b c d e", "a\nb\nc\nd\ne\n"
        for lines, end in (
            (["dequeue -n all"], expected),
            (["dequeue --follow -n 5"], expected),
            (["purge -q default"], "\n5\n"),
            (["redrive -q default --to r", "peek -q r"], "\n5\na\n"),
        ):
            with self.subTest(lines):
                out, err = self.run_in_process(fill, *lines)
                self.assertEqual((out[-len(end) :], err), (end, ""))

    def test_a_resume_token_belongs_to_its_group(self):
        prompt, _ = self.prompt()
        prompt.onecmd("enqueue --group g a")
        token = prompt._client.resume_token
        self.assertEqual(self.out("enqueue", "--group", "g", "a", "--resume", token), "1\n")
        self.assert_one_line(2, "does not match", "enqueue", "--group", "h", "a", "--resume", token)


class Descriptions(JobsCase):
    def test_scripts_get_new_rows_only_at_the_end_and_only_if_the_queue_uses_them(self):
        before = [line.split("\t")[0] for line in self.out("describe").splitlines()]
        self.assertEqual((len(before), before[-1]), (18, "expired"))
        self.assertTrue(self.out("configure", "-q", "default").endswith("expired\tauto\n"))
        self.assertEqual(self.out("configure", "-q", "default", "--rate", "0"), "rate\t0\n")
        self.assertRegex(
            self.run_on_terminal("describe")[1],
            r"(?s)\nbehind +0\ngroups +0\nsubscribers +0\n.*rate +0 \(unlimited\)\n",
        )
        self.run_in_process(
            "configure -q default --group-limit 2 --max-leased 1 --rate 100/m",
            "subscribe -q default default",
            "enqueue --group g a b c d e",
            "dequeue --lease 1m",
        )
        rows = [line.split("\t") for line in self.out("describe").splitlines()]
        self.assertEqual([name for name, _ in rows[:18]], before)
        self.assertEqual(
            dict(rows[18:]),
            {
                "group-limit": "2",
                "max-leased": "1",
                "rate": "100/m",
                "behind": "3",
                "groups": "1",
                "subscribers": "1",
                "bound": "max-leased",
            },
        )
        found = self.document("describe")
        self.assertEqual(
            [found[name] for name in ("behind", "groups", "subscribers", "bound")],
            [3, 1, 1, "leased_max"],
        )
        self.assertEqual(found["settings"]["rate_per_day"], 144_000)

    def test_a_terminal_is_told_which_limit_holds_messages_back(self):
        self.run_in_process("configure -q default --rate 1/h", "enqueue a b c")
        self.assertEqual(self.out("dequeue", "-n", "all"), "a\n")
        self.assertEqual(self.run_words("dequeue"), (3, "", ""))
        self.assertEqual(
            self.run_on_terminal("dequeue", "-s", self.leader.address),
            (
                3,
                (
                    "mqclient: the rate setting of queue default holds back its ready messages "
                    "(2); use --wait to wait for one\n"
                ),
            ),
        )


class Results(JobsCase):
    def test_each_state(self):
        self.run_in_process(
            "enqueue --keep 1h a b c d",
            "dequeue --lease 1m -n 3",
            "ack 1:1 --result 'not JSON'",
            "ack 2:2",
            "reject 3:3 --reason broken",
        )
        self.assertEqual(self.out("result", "1"), "not JSON\n")
        self.assertEqual(self.out("result", "2"), "")
        self.assert_one_line(1, "has failed: broken", "result", "3")
        self.assert_one_line(3, "is still pending", "result", "4")
        self.assert_one_line(3, "is unknown", "result", "1", "-q", "other")
        for number, status, fields in (
            (1, 0, {"state": "done", "result": "not JSON"}),
            (3, 1, {"state": "failed", "reason": "broken"}),
            (4, 3, {"state": "pending"}),
        ):
            found, out, _ = self.run_words("result", str(number), "--json")
            self.assertEqual((found, json.loads(out)), (status, {"id": number} | fields))

    def test_a_pending_job_names_its_last_failure(self):
        self.run_in_process("enqueue --keep 1h a", "dequeue --lease 1m", "nack 1:1 --reason broken")
        self.assert_one_line(3, "pending: attempt 1 failed with 'broken'", "result", "1")
        self.assertEqual(
            json.loads(self.run_words("result", "1", "--json")[1]),
            {"id": 1, "state": "pending", "attempt": 1, "reason": "broken"},
        )

    def test_wait(self):
        with mock.patch.object(Job, "outcome", return_value=("pending", b"")) as outcome:
            self.assert_one_line(3, "use a longer --wait", "result", "1", "--wait", "1m")
        outcome.assert_called_once_with(60.0)

    def test_a_transaction_takes_group_keep_and_result(self):
        out = self.out(
            "execute",
            json.dumps(
                [
                    {"enqueue": "default", "messages": ["a"], "group": "g", "keep": "1h"},
                    {"lease": "default", "seconds": 60},
                    {"ack": "1:1", "result": {"sum": [3]}},
                ]
            ),
        )
        self.assertEqual(json.loads(out.splitlines()[1])["messages"][0]["group"], "g")
        self.assertEqual(json.loads(self.out("result", "1")), {"sum": [3]})


class Topics(JobsCase):
    def test_subscribe_list_and_unsubscribe(self):
        self.assertEqual(
            [self.document("subscribe", "-q", "b", "news") for _ in range(2)],
            [{"changed": True}, {"changed": False}],
        )
        self.assertEqual(
            self.run_in_process(
                "subscribe -q a news",
                "subscribe -q a sport",
                "enqueue -q news hello",
                "peek -q b",
                "subscriptions",
                "subscriptions --topic sport",
            ),
            ("1\nhello\nnews\ta\nnews\tb\nsport\ta\nsport\ta\n", ""),
        )
        self.assertEqual(
            self.document("subscriptions", "-q", "b"), [{"topic": "news", "queue": "b"}]
        )
        self.assertIn("it is a topic", self.run_on_terminal("dequeue", "-q", "news")[1])
        self.assert_one_line(1, "IN_USE", "subscribe", "-q", "a", "b")
        self.assertEqual(self.out("unsubscribe", "-q", "b", "news"), "")
        self.assert_one_line(3, "does not subscribe", "unsubscribe", "-q", "b", "news")


class Schedules(JobsCase):
    def test_set_list_and_remove(self):
        words = shlex.split("schedule -q q n - --every 1m --group g --priority 3 --ttl 1h")
        self.assertEqual(self.out(*words, given=b"at {tick}"), "")
        self.assertEqual(self.out(*words, "--json", given=b"at {tick}"), '{"changed": false}\n')
        self.assertEqual(self.out("schedules"), "q\tn\tevery 60s\tUTC\t-\t-\n")
        self.tick(b"q", b"n", 60)
        self.tick(b"q", b"n", 120)
        self.assertEqual(self.cluster.messages(b"q"), [b"at 60"])
        self.assertEqual(
            self.run_in_process("schedules -q other", "schedules"),
            ("q\tn\tevery 60s\tUTC\t120\t60\n", ""),
        )
        self.assertEqual(
            self.document("schedules"),
            [
                {
                    "queue": "q",
                    "name": "n",
                    "rule": "every 60s",
                    "zone": "UTC",
                    "next": 120,
                    "last": 60,
                    "priority": 3,
                    "ttl_ms": 3_600_000,
                    "group": "g",
                }
            ],
        )
        self.assertEqual(self.out("unschedule", "-q", "q", "n"), "")
        self.assert_one_line(3, "has no schedule 'n'", "unschedule", "-q", "q", "n")

    @unittest.skipUnless(HAS_ZONES, "no time zone data here")
    def test_a_terminal_shows_times_in_the_zone_of_the_schedule(self):
        self.out("schedule", "n", "x", "--cron", "0 9 * * *", "--zone", "Europe/Berlin")
        self.tick(b"default", b"n", 8 * 3600)
        self.tick(b"default", b"n", 2**63)
        self.assertRegex(
            self.run_on_terminal("schedules")[1],
            rf"NEXT +LAST\n.*Berlin +{2**63} +1970-01-01 09:00:00\+01:00\n",
        )


class Mistakes(JobsCase):
    def test_bad_values_get_one_line_and_nothing_is_sent(self):
        schedule = ("schedule", "n", "x")
        for text, *words in (
            ("1 to 255 bytes", "enqueue", "--group", "", "x"),
            ("1 to 255 bytes", "enqueue", "--group", "g" * 256, "-"),
            ("typographic quotes", "enqueue", "--group", "“g”", "x"),
            ("'fast' is not a rate", "configure", "-q", "q", "--rate", "fast"),
            ("single receipt", "ack", "1:1", "2:2", "--result", ""),
            ("exactly one", *schedule),
            ("whole number", *schedule, "--every", "1.5s"),
            ("never due", *schedule, "--cron", "0 0 30 2 *"),
            ("time zone 'mars'", *schedule, "--cron", "0 0 * * *", "--zone", "mars"),
        ):
            with self.subTest(words):
                self.assert_one_line(2, text, *words)
        self.assertEqual(self.leader.served + self.follower.served, 0)

    def test_queues_that_cannot_store_results_say_so(self):
        self.run_words("subscribe", "news", "-q", "a")
        for queue, text in (
            ("news", "a topic cannot store results: submit the job to one queue"),
            ("a.dead", "a dead-letter queue cannot store results: use a queue"),
            ("q" * 230, "a queue with stored results has at most 229 bytes"),
        ):
            status, _, err = self.run_words("enqueue", "-q", queue, "--keep", "1h", "x")
            self.assertEqual(status, 1)
            self.assertIn(text, err)

    def test_hints(self):
        for line, text in (
            ("submit x", "did you mean enqueue --keep?"),
            ("publish x", "did you mean enqueue?"),
            ("beat", "did you mean schedule?"),
            ("cron", "did you mean schedule?"),
            ("topics", "did you mean subscriptions?"),
            ("subscribe news", "use dequeue --follow"),
            ("enqueue --keep 1 h x", "without a space, as 1h"),
            ("schedule --every 5 m n", "without a space, as 5m"),
            ("schedule n x --cron 0 9 1 1 1", "put quotes around"),
            ("schedule n - --every 5", "does not work at the prompt"),
        ):
            with self.subTest(line), mock.patch("sys.stderr", new_callable=io.StringIO) as stderr:
                self.assertIn(text, self.run_in_process(line)[1] + stderr.getvalue())
        self.assertEqual(self.cluster.bodies, [])

    def test_an_older_cluster_says_to_upgrade(self):
        self.run_in_process("enqueue x", "dequeue --lease 1m")
        self.cluster.machine.state_version = 3
        for line in (
            "enqueue --group g x",
            "enqueue --keep 1h x",
            "ack 1:1 --result r",
            "subscribe -q q t",
            "unsubscribe -q q t",
            "subscriptions",
            "schedule n x --every 5",
            "unschedule n",
            "schedules",
        ):
            with self.subTest(line):
                self.assert_one_line(1, "upgrade", *line.split())
        status, out, err = self.run_words("enqueue", "--group", "g", "-", given=b"a\nb\n")
        self.assertEqual((status, out, err.count("\n")), (1, "", 1), err)
        self.assertIn("upgrade", err)
        self.assertEqual(self.cluster.messages(), [])
        self.assertIn("leased\t1\n", self.out("describe"))

    def test_hostile_text_cannot_control_a_terminal(self):
        self.out("enqueue", "--keep", "1h", "a", "b")
        self.out("dequeue", "--lease", "1m", "-n", "2")
        self.out("ack", "1:1", "--result", HOSTILE)
        self.out("reject", "2:2", "--reason", HOSTILE)
        self.out("enqueue", "--group", HOSTILE, "c")
        self.out("subscribe", "-q", HOSTILE, f"t{HOSTILE}")
        self.out("schedule", "-q", HOSTILE, HOSTILE, "x", "--every", "5")
        for words in (
            ["result", "1"],
            ["result", "2"],
            ["inspect"],
            ["subscriptions"],
            ["schedules"],
            ["unschedule", HOSTILE],
            ["unsubscribe", "-q", "q", HOSTILE],
            ["queues"],
        ):
            with self.subTest(words):
                shown = self.run_on_terminal(*words)[1]
                self.assertIn("[2J", shown)
                self.assertTrue(shown.replace("\n", "").replace("\t", "").isprintable(), shown)
        self.assertEqual(self.out("result", "1"), f"{HOSTILE}\n")
        self.assertIn("result_base64", self.document("result", "1"))


class Deleting(JobsCase):
    def setUp(self):
        super().setUp()
        self.run_in_process(
            "configure -q a --ttl 1",
            "subscribe -q a news",
            "subscribe -q b a",
            "subscribe -q ab other",
            "schedule -q a nightly x --every 1d",
        )

    def test_it_names_the_subscriptions_and_schedules_that_remain(self):
        status, out, err = self.run_words("delete", "-q", "a", "--json")
        self.assertEqual((status, json.loads(out)), (0, {"deleted": True}))
        self.assertRegex(
            err,
            r"\A.* subscribes to 'news', so .*`unsubscribe`\n"
            r".* schedules 'nightly', so .*`unschedule`\n"
            r".* subscribers 'b', so .*\n\Z",
        )
        self.assertIn("subscribes to 'news'", self.run_in_process("delete -q a")[1])

    def test_a_subscriber_without_settings_gets_the_note_too(self):
        self.run_in_process(*(f"subscribe -q ab t{number}" for number in range(11)))
        self.assert_one_line(3, "'t7' and 2 more", "delete", "-q", "ab")

    def test_there_is_no_note_if_nothing_remains_or_the_listing_fails(self):
        self.out("configure", "-q", "c", "--ttl", "1")
        self.assertEqual(self.out("delete", "-q", "c"), "")
        with mock.patch.object(Client, "subscriptions", side_effect=NoAnswerError("down", True)):
            self.assertEqual(self.out("delete", "-q", "a"), "")


class Completion(JobsCase):
    def test_topics_schedules_and_zones(self):
        self.run_in_process(
            "subscribe -q a news",
            "subscribe -q b notes",
            "schedule -q a nightly x --every 1d",
            "schedule noon x --every 1d",
        )
        self.enterContext(mock.patch.object(completion, "LIMIT_S", 30.0))
        prompt, _ = self.prompt()
        prompt._names = names = completion.Names(endpoint_of(self.follower.address))
        self.addCleanup(names.close)
        for line, found in (
            ("subs", ["subscribe ", "subscriptions "]),
            ("ack --resul", ["--result "]),
            ("subscribe -q c n", ["news ", "notes "]),
            ("unsubscribe -q a ", ["news "]),
            ("subscriptions --topic no", ["notes "]),
            ("unschedule -q a ", ["nightly "]),
            ("unschedule ", ["noon "]),
            ("schedule noon ", []),
        ):
            with self.subTest(line):
                self.assertEqual((offered(line, names), prompt.completions(line)), (found, found))

    @only_thorough
    @unittest.skipUnless(HAS_ZONES, "no time zone data here")
    def test_every_offered_zone_is_accepted(self):
        self.assertEqual(offered("schedule --zone Europe/Berl"), ["Europe/Berlin "])
        for word in offered("schedule --zone "):
            checked_rule(None, "0 0 * * *", shlex.split(word)[0])


if __name__ == "__main__":
    unittest.main()
