"""`export` and `import` on the command line, with nodes that are played in this process."""

import json
import os
from unittest import mock

from raftnet.cli.exports import backlog, importing, positions
from raftnet.cli.lines import lineinput
from raftnet.client import Client
from tests.cli.test_jobs import HOSTILE, JobsCase


def message_lines(*texts, queue="q"):
    records = [{"type": "message", "queue": queue, "text": text} for text in texts]
    return "".join(json.dumps(record) + "\n" for record in records).encode()


class ExportCase(JobsCase):
    def setUp(self):
        super().setUp()
        self.client = self.enterContext(Client([self.leader.address]))
        self.queue = self.client.queue("q")

    def exported(self, *options):
        """Return the records between the header and the end."""
        header, *records, end = map(json.loads, self.out("export", *options).splitlines())
        self.assertEqual((header["type"], end), ("export", {"type": "end"}))
        return records

    def texts(self, queue="q"):
        return [message.text for message in self.client.queue(queue).peek(10_000)]

    def between_pages(self, action):
        """Make pages of two messages, and run the action before each read, with its query."""
        self.enterContext(mock.patch.object(backlog, "_PAGE_MESSAGES", 2))
        read_page = backlog.Backlog._read_page

        def act_and_read(own, query):
            action(query)
            return read_page(own, query)

        self.enterContext(mock.patch.object(backlog.Backlog, "_read_page", act_and_read))


class ExportTest(ExportCase):
    def test_a_selected_queue_brings_what_belongs_to_it(self):
        for name in "q", "other":
            queue = self.client.queue(name)
            queue.configure(dead_letter="failed")
            queue.enqueue(f"dead of {name}")
            queue.lease(60)[0].reject("why")
            queue.subscribe("news")
            queue.schedule("tick", "t", every_s=3600)
            self.client.kv_put(f"{name}/sqs", "{}")
        self.queue.enqueue("ready")
        self.client.kv.update({"config/a": "1", "secret": "2"})
        self.assertEqual(
            [
                (each["type"], each.get("key") or each["queue"], each.get("text"))
                for each in self.exported("-q", "q", "--keys", "config/")
            ],
            [
                ("key", "config/a", "1"),
                ("key", "q/sqs", "{}"),
                ("queue", "q", None),
                ("message", "q", "ready"),
                ("message", "failed", "dead of q"),
                ("subscription", "q", None),
                ("schedule", "q", "t"),
            ],
        )
        self.assertEqual([each["key"] for each in self.exported("--keys", "s")], ["secret"])
        self.assertEqual(self.texts(), ["ready"])
        status, _, err = self.run_words("export", "-q", "typo")
        self.assertEqual((status, "check the names" in err), (3, True))

    def test_only_the_keys_of_jobs_are_omitted(self):
        users = [
            ("users/events/12", 60),
            ("users/jobs/0", 0),
            ("users/jobs/1", 0),
            ("q/steps/7", 0),
        ]
        jobs = [("q/stopped/9", 60), ("emptied/progress/2", 60)]
        self.client.execute([{"put": k, "value": "pending", "ttl": s} for k, s in users + jobs])
        self.client.kv["q/steps/7"] = "written before the queue was in use"
        self.client.kv["users/jobs/0"] = "done"
        self.queue.submit("pending")
        finished = self.client.queue("emptied")
        finished.submit("done")
        finished.dequeue()
        self.out("import", "-", given=message_lines("leaves a position"))
        keys = [each["key"] for each in self.exported("--keys", "")]
        self.assertEqual(keys, sorted(key for key, _ in users))

    def test_the_temporary_queues_of_celery_are_omitted(self):
        commands = self.client.queue("celery@host.celery.pidbox.5f0c9a1e")
        commands.subscribe("celery.pidbox")
        commands.enqueue("shutdown")
        self.assertEqual(self.exported(), [])

    def test_a_change_is_reported_even_if_the_counts_stay(self):
        self.queue.enqueue_batch([*"abcde"])

        def replace_the_first(query):
            if query.after.place == 2:
                self.client.execute([{"dequeue": "q"}, {"enqueue": "q", "messages": ["f"]}])

        self.between_pages(replace_the_first)
        status, _, err = self.run_words("export")
        self.assertEqual((status, err.count("\n")), (0, 1))
        self.assertRegex(err, "queue q changed .* pause it")

    def test_a_change_is_reported_even_if_the_number_of_messages_is_right(self):
        self.queue.enqueue_batch([*"abcde"])
        self.between_pages(lambda query: query.after.place == 2 and self.queue.enqueue("f"))
        self.assertIn("queue q changed", self.run_words("export")[2])

    def test_one_option_among_plain_messages_is_kept(self):
        options = {"priority": 1}, {"ttl_s": 99}, {"keep_s": 99}, {"group": "g"}
        for number, option in enumerate(options):
            self.client.queue(f"q{number}").enqueue("plain")
            self.client.queue(f"q{number}").enqueue("other", **option)
        found = [list(each)[-1] for each in self.exported() if each["text"] == "other"]
        self.assertEqual(found, ["priority", "ttl", "keep", "group"])

    def test_the_exit_status_says_that_a_message_was_left_out(self):
        self.queue.enqueue(json={"task": "child", "parent": "q/steps/9/1.0"})
        self.queue.enqueue("plain")
        status, out, err = self.run_words("export")
        self.assertEqual((status, "child" in out, "plain" in out), (1, False, True))
        self.assertTrue(out.endswith('{"type":"end"}\n'))
        self.assertRegex(err, "message 1 of q is the child .*\n.*left out 1 message .* backup")

    def test_ending_leases_and_delays_neither_lose_nor_repeat_a_message(self):
        self.queue.enqueue_batch([*"abcd"])
        (leased,) = self.queue.lease(60)
        early, late = self.queue.enqueue_batch(["e", "f"], delay_s=3600)

        def end_them(query):
            if query.states == backlog.State.SCHEDULED:
                leased.nack(0)
                self.queue.promote(early)
            elif query.after.place == 4:
                self.queue.promote(late)

        self.between_pages(end_them)
        _, out, _ = self.run_words("export")
        self.assertEqual([json.loads(line)["text"] for line in out.splitlines()[1:-1]], [*"abcdef"])

    def test_a_terminal_gets_no_control_characters(self):
        self.queue.enqueue(HOSTILE[:-2])
        self.client.kv_put(HOSTILE[:-2], "v")
        status, shown = self.run_on_terminal("export")
        self.assertTrue(shown.replace("\n", "").replace("\r", "").isprintable())
        (line,) = [line for line in shown.splitlines() if '"type":"message"' in line]
        self.assertEqual((status, json.loads(line)["text"]), (0, HOSTILE[:-2]))
        self.assertIn("exported 1 message, 1 key", shown)


class ImportTest(ExportCase):
    def from_pipe(self, data, *options):
        reads, writes = os.pipe()
        self.addCleanup(os.close, reads)
        with open(writes, "wb") as pipe:
            pipe.write(data)
        with mock.patch.object(lineinput, "stdin_descriptor", lambda: reads):
            return self.run_words("import", "-", *options)

    def test_a_repeat_adds_nothing_unless_it_is_asked_to(self):
        data = message_lines("a", "a", "b")
        self.assertEqual(self.out("import", "-", given=data), "imported 3 messages\n")
        status, out, err = self.run_words("import", "-", given=data)
        self.assertEqual((status, out), (0, "imported nothing\n"))
        self.assertRegex(err, "skipped 3 messages .* --again NAME")
        for _ in range(2):
            self.run_words("import", "-", "--again", "second", given=data)
        self.out("import", "-", given=message_lines("another file"))
        self.assertEqual(self.texts(), [*"aabaab", "another file"])

    def test_a_second_export_of_the_same_messages_continues_the_first(self):
        def copy():
            data = self.out("export", "-q", "q").replace('"queue":"q"', '"queue":"copy"')
            self.run_words("import", "-", given=data.encode())
            return self.texts("copy")

        self.queue.enqueue("a")
        self.assertEqual(copy(), ["a"])
        self.queue.enqueue("b")
        self.assertEqual(copy(), ["a", "b"])
        self.queue.purge()
        self.queue.enqueue_batch(["a", "b"])  # other messages with the same bodies
        self.assertEqual(copy(), [*"abab"])

    def test_a_file_that_differs_from_the_imported_one_is_refused(self):
        self.out("import", "-", given=message_lines("a", "b"))
        for texts in "ac", "acd", "a":
            status, _, err = self.run_words("import", "-", given=message_lines(*texts))
            self.assertEqual((status, "continued with others" in err), (2, True), texts)
        self.assertEqual(self.texts(), ["a", "b"])

    def test_a_faulty_file_changes_nothing(self):
        self.enterContext(mock.patch.object(lineinput, "READ_BYTES", 50))
        self.enterContext(mock.patch.object(importing, "_BATCH_BYTES", 1))
        status, out, err = self.run_words("import", "-", given=message_lines(*"abc") + b"oops\n")
        self.assertEqual((status, out, self.texts()), (2, "", []))
        self.assertRegex(err, r"^mqclient: line 4: .*\(nothing was imported\)\n$")
        self.assert_one_line(2, "cannot read 'absent': No such file", "import", "absent")
        self.assert_one_line(2, "the input is empty", "import", "-")

    def test_a_repaired_stream_continues_and_its_subscriptions_come_last(self):
        self.enterContext(mock.patch.object(lineinput, "READ_BYTES", 50))
        self.enterContext(mock.patch.object(importing, "_BATCH_BYTES", 1))
        start = b'{"type":"subscription","topic":"t","queue":"q"}\n' + message_lines(*"abc")
        status, _, err = self.from_pipe(start + b" " * 50 + b"oops\n")
        self.assertEqual((status, self.client.subscriptions()), (2, []))
        self.assertRegex(err, "stopped after 3 messages: repeat .*\n.*line 5: ")
        status, out, _ = self.from_pipe(start + message_lines("d"))
        self.assertEqual((status, out), (0, "imported 1 message, 1 subscription\n"))
        self.assertEqual(self.texts(), [*"abcd"])

    def test_a_late_request_of_a_killed_import_adds_no_duplicate(self):
        store = positions.QueueImport._store
        late = [message_lines("a", "b")]

        def store_after_the_other(*arguments):
            if late:
                self.out("import", "-", given=late.pop())
            return store(*arguments)

        with mock.patch.object(positions.QueueImport, "_store", store_after_the_other):
            _, out, _ = self.run_words("import", "-", given=message_lines(*"abc"))
        self.assertEqual((out, self.texts()), ("imported 1 message\n", [*"abc"]))

    def test_existing_data_is_replaced_only_with_overwrite(self):
        def set_all(number):
            self.client.kv["k"] = str(number)
            self.queue.configure(max_leased=number)
            self.queue.schedule("s", "m", every_s=number * 3600)

        def state():
            leased_max = self.queue.describe().settings["max_leased"]
            return self.client.kv["k"], leased_max, self.client.schedules()[0].rule

        set_all(1)
        self.queue.enqueue("m")
        data = self.out("export").encode()
        self.queue.purge()
        set_all(2)
        status, out, err = self.run_words("import", "-", given=data)
        self.assertEqual((status, out), (0, "imported 1 message\n"))
        self.assertRegex(err, "(?s)queue q.*key k.*schedule s of q.*3 differing .* --overwrite")
        self.assertEqual(state(), ("2", 2, "every 7200s"))
        self.run_words("import", "-", "--overwrite", given=data)
        self.assertEqual((state(), self.texts()), (("1", 1, "every 3600s"), ["m"]))

    def test_refusals_name_their_lines(self):
        self.queue.enqueue("makes q a queue")
        key = b'{"type":"key","key":"q/jobs/1","text":"mine"}\n'
        status, _, err = self.run_words("import", "-", given=b"\n" + key)
        self.assertEqual((status, "line 2: the key 'q/jobs/1' is reserved" in err), (1, True))
        subscriptions = b"".join(
            b'{"type":"subscription","topic":"%b","queue":"r"}\n' % topic for topic in (b"q", b"t")
        )
        status, out, err = self.run_words("import", "-", given=subscriptions)
        self.assertEqual((status, out), (1, "imported 1 subscription\n"))
        self.assertIn("line 1: IN_USE", err)

    def test_the_largest_records_and_many_different_ones(self):
        large = [chr(ord("a") + number) * 2**20 for number in range(3)]
        records = [{"type": "key", "key": text[0], "text": text} for text in large]
        records += [{"type": "key", "key": f"k{number}", "text": ""} for number in range(1_100)]
        records += [
            {"type": "message", "queue": "g", "text": "", "group": str(number)}
            for number in range(1_100)
        ]
        data = message_lines(*large) + "\n".join(map(json.dumps, records)).encode()
        self.assertEqual(
            self.out("import", "-", given=data), "imported 1,103 messages, 1,103 keys\n"
        )
        exported = self.exported()
        self.assertEqual(len(exported), 2_206)
        self.assertEqual([each["text"] for each in exported if each["text"]], large * 2)


class DequeueTest(ExportCase):
    def test_several_messages_with_a_line_feed_point_to_json_and_export(self):
        for texts, options, hints in (
            (["a\nb", "c\nd", "e"], ["-n", "all"], 1),
            (["a\nb", "c"], ["--follow", "-n", "2"], 1),
            (["a", "b\nc"], ["--lease", "1m", "-n", "2"], 1),
            (["a\nb"], ["-n", "all"], 0),
            (["a", "b"], ["-n", "all"], 0),
            (["a\nb", "c"], ["-n", "all", "--json"], 0),
        ):
            self.queue.enqueue_batch(texts)
            status, out, err = self.run_words("dequeue", "-q", "q", *options)
            self.assertEqual((status, err.count("\n")), (0, hints), (texts, options))
            if hints:
                self.assertRegex(err, "--json.*export")
            if options == ["-n", "all"]:
                self.assertEqual(out, "\n".join([*texts, ""]))
        self.queue.enqueue_batch(["a\nb", "c"])
        _, shown = self.run_on_terminal("dequeue", "-q", "q", "-n", "2")
        self.assertEqual((shown.endswith("a\nb\nc\n"), "export" in shown), (True, False))
