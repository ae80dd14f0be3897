"""How `inspect` shows finished jobs."""

import json
import shlex

from raftnet.workers.activity.history.records import MESSAGE_BYTES, Step
from tests.workers.history.records import NOW_MS, append, record
from tests.workers.history.test_storing import HistoryCase

HOSTILE = "\x1b[2J\r\x9b\u202e\n7\tx\udcff"


class InspectTest(HistoryCase):
    def inspect(self, *words):
        return self.run_words("inspect", "-q", "shop", *words)

    def test_a_search_adds_records_without_changing_what_scripts_read(self):
        append(self.client, [record(7, 4711), record(8, 4712)])
        status, out, err = self.inspect("--find", "4711")
        self.assertEqual((status, out), (3, ""))
        self.assertRegex(
            err, r"7 +done +task ship +attempts 1 +ended .* took 2 ms +by host:1 .*4711"
        )
        self.assertNotRegex(err, "4712|no finished job")
        self.assertEqual(self.inspect("--find", "4711", "--json")[:2], (3, "[]\n"))

    def test_a_search_finds_the_text_that_is_shown(self):
        message = json.dumps({"task": "ship", "args": ["Müller"], "kwargs": {"to": "Москва"}})
        append(self.client, [record(7, message=message), record(8, "Miller")])
        self.client.queue("shop").enqueue_many([message, "Miller"])
        for text in ("MÜLLER", "москва", 'ship("Müller", to="Москва")'):
            for state in ("finished", "ready"):
                _, out, _ = self.inspect("--state", state, "--find", text, "--json")
                self.assertEqual([each["text"] for each in json.loads(out)], [message], text)

    def test_a_cancelled_job_has_not_failed(self):
        job = self.client.queue("shop").submit("x")
        job.cancel()
        _, _, err = self.inspect("--id", str(job.id))
        self.assertIn(f"job {job.id} of queue 'shop' was cancelled\n", err)

    def test_an_id_shows_the_steps(self):
        steps = [Step("gather", "mails", "done", NOW_MS / 1000, 1.5, 2)]
        append(self.client, [record(7, steps=steps, steps_omitted=3)])
        status, shown = self.run_on_terminal("inspect", "-q", "shop", "--id", "7")
        self.assertEqual(status, 3)
        self.assertRegex(
            shown,
            r"\n7 +done .*\n +3 earlier steps not shown\n"
            r".* gather +mails +done +1 s +2 children\n",
        )
        status, out, _ = self.inspect("--id", "7", "--state", "finished", "--json")
        (job,) = json.loads(out)
        self.assertEqual(
            (status, job["outcome"], job["ended"], job["steps"][0]["count"]),
            (0, "done", NOW_MS / 1000, 2),
        )

    def test_an_empty_search_explains_the_history(self):
        searches = [("--find", "4711"), ("--id", "9"), ("--state", "finished", "--find", "4711")]
        for words in searches:
            self.assertIn(
                "is off or empty: to record finished jobs, run the pools with --history",
                self.inspect(*words)[2],
            )
        day_ms = 86_400_000
        append(
            self.client,
            [record(1, ended_ms=NOW_MS - 3 * day_ms), record(2, ended_ms=NOW_MS - day_ms)],
        )
        for words in searches:
            status, _, err = self.inspect(*words)
            self.assertEqual(status, 3)
            self.assertRegex(err, "goes back 3 d.*, and its newest job ended 1 d.* ago")

    def test_a_search_says_which_part_of_a_job_it_covers(self):
        covered = f"covers only the first {MESSAGE_BYTES} bytes of each message, the task's name"
        self.assertNotIn(covered, self.inspect("--find", "4711")[2])  # there is no history
        append(self.client, [record(7, 4711), record(8, 4711)])
        finished = ("--state", "finished")
        for options in ((), finished, (*finished, "--json"), (*finished, "-n", "1")):
            for text in ("4711", "987654", "Smith"):
                with self.subTest(options=options, text=text):
                    _, out, err = self.inspect(*options, "--find", text)
                    self.assertEqual(err.count(covered), 1)
                    self.assertEqual("a number only as a whole" in err, text.isdigit())
                    self.assertNotIn(covered, out)
        for options in (finished, ("--id", "9")):
            self.assertNotIn(covered, self.inspect(*options)[2])

    def test_the_advised_commands_list_all_pages(self):
        append(self.client, [record(job_id) for job_id in range(1, 8)])
        words = ["inspect", "-q", "shop", "--state", "finished", "-n", "3"]
        pages = []
        while words:
            status, out, err = self.run_words(*words)
            self.assertEqual(status, 0)
            pages.append([int(line.split("\t")[0]) for line in out.splitlines()])
            words = shlex.split(err.partition("run: python3 mqclient.py ")[2])
        self.assertEqual(pages, [[7, 6, 5], [4, 3, 2], [1]])
        self.assertEqual(self.inspect("--state", "finished", "--after", "7")[0], 2)

    def test_users_text_stays_text(self):
        append(
            self.client,
            [
                record(
                    7,
                    task=HOSTILE,
                    message=HOSTILE,
                    group=HOSTILE,
                    reason=HOSTILE,
                    pool=HOSTILE,
                    steps=[Step("step", HOSTILE, "done", None, None, 0)],
                )
            ],
        )
        words = (
            "inspect",
            "-q",
            "shop",
            "--state",
            "finished",
            "--id",
            "7",
            "-s",
            self.leader.address,
        )
        for shown in (self.run_on_terminal(*words)[1], self.run_words(*words)[1]):
            self.assertEqual(shown.count("\n"), 3)
            self.assertNotRegex(shown, "[\x1b\r\x9b\u202e]")
            self.assertEqual(shown.count(r"\x1b[2J\r\x9b\u202e\n7\tx"), 6)
