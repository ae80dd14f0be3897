"""The recipes of queues/other-languages.md lose nothing when the leader or the web process fails.

    python3 -m unittest tests.project.documents.long_other_languages        # needs Node.js 26

The page's files are saved as they are, and probes.mjs calls them. Their leases and locks last 30 s,
so two tests mostly wait.
"""

import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from pathlib import Path

from raftnet import Client, LockError
from tests.project.documents.terminal import Terminal
from tests.support import blocks, forks, launch
from tests.support.secretfiles import secret_file
from tools.processes import HOST, ROOT, LocalCluster, wait_until

setUpModule = forks.instead_of_starts

PAGE = blocks.read("raftnet/docs/queues/other-languages.md")
FILES = {blocks.file_name(block): block.text for block in PAGE if blocks.file_name(block)}
MAILERS_JOB = 'console.log("mail to", JSON.parse(message.text).to);'
LEASE_MS = 30_000
WAIT_S = 120.0  # only a guard against hanging


class Program:
    """A Node.js process, whose output goes to files."""

    def __init__(self, case, words, variables):
        self._case = case
        self._name = " ".join(words)
        output = Path(tempfile.mkdtemp(dir=case.folder))
        self._out, self._err = output / "out", output / "err"
        with self._out.open("wb") as out, self._err.open("wb") as err:
            self.process = subprocess.Popen(
                ["node", *words],
                cwd=case.folder,
                env={"PATH": os.environ["PATH"]} | variables,
                stdin=subprocess.PIPE,
                stdout=out,
                stderr=err,
            )
        case.enterContext(self.process)
        case.addCleanup(self.process.kill)

    @property
    def lines(self):
        """The complete lines of its standard output."""
        return self._out.read_text("utf-8", "replace").split("\n")[:-1]

    @property
    def errors(self):
        return self._err.read_text("utf-8", "replace")

    def events(self, name):
        """Return the values of the events with this name, so far."""
        return [value for event, value in map(json.loads, self.lines) if event == name]

    def wait_until(self, condition, what):
        """Return the first true value of `condition`. Fail if the program ends without one."""

        def look():
            has_ended = self.process.poll() is not None
            value = condition()
            self._case.assertTrue(value or not has_ended, f"{self._name} ended:\n{self.errors}")
            return value

        return wait_until(look, WAIT_S, f"{self._name}: {what}")

    def wait_for(self, name, count=1):
        """Return the events with this name, once there are that many."""
        self.wait_until(lambda: len(self.events(name)) >= count, f"{count} times {name}")
        return self.events(name)

    def wait_for_more(self, name, count=1):
        self.wait_for(name, len(self.events(name)) + count)

    def wait_for_warning(self, text):
        self.wait_until(lambda: text in self.errors, text)

    def finish(self, status=0):
        """End its standard input, and check its exit status."""
        self.process.stdin.close()
        self._case.assertEqual(self.process.wait(WAIT_S), status, f"{self._name}:\n{self.errors}")

    def signal(self, number):
        """Send a signal to a consumer, and wait until it has been handled."""
        self.process.send_signal(number)
        self.wait_for("signal")


class Page(unittest.TestCase):
    def test_the_examples_print_what_is_shown(self):
        with Terminal() as terminal:
            for block in PAGE:
                terminal.read(block)


class Recipes(unittest.TestCase):
    """On three nodes with a secret. The programs have a token for the prefix "mail"."""

    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        for name, text in FILES.items():
            (cls.folder / name).write_text(text, "utf-8")
        shutil.copy(Path(__file__).with_name("probes.mjs"), cls.folder)
        assert MAILERS_JOB in FILES["mailer.mjs"]
        consumer = FILES["mailer.mjs"].replace(MAILERS_JOB, "await job(message, lost);")
        (cls.folder / "consumer.mjs").write_text(f'import {{job}} from "./probes.mjs";\n{consumer}')

        cls.cluster = cls.enterClassContext(LocalCluster(3, secret=secret_file())).start()
        cls.web = cls.enterClassContext(launch.Web(cls.cluster))
        cls.client = cls.enterClassContext(Client(cls.cluster.endpoint, timeout_s=WAIT_S))
        cls.token = cls.client.create_token("mailer", prefix="mail")
        cls.queue = cls.client.queue("mail")
        cls.queue.configure(backoff="1h", backoff_max="1h")

    def setUp(self):
        for process in (*self.cluster.nodes, self.web):
            if not process.running:
                process.start()
        wait_until(lambda: not self.queue.waiters(), WAIT_S, "earlier consumers have left")
        self.queue.purge(leased=True)

    def start(self, *words, **variables):
        usual = {"RAFTNET_WEB": f"http://{self.web.address}", "RAFTNET_URL": self.token}
        return Program(self, words, usual | variables)

    def probe(self, *words, **variables):
        return self.start("probes.mjs", *words, **variables)

    def start_slow_job(self):
        """Return a consumer whose job runs until `finish`."""
        self.queue.enqueue("slow")
        consumer = self.start("consumer.mjs")
        consumer.wait_for("started")
        return consumer

    def counts(self):
        """Return the numbers of ready, leased and delayed messages."""
        found = self.queue.describe()
        return found.ready, found.leased, found.delayed

    def wait_for_copy(self, watcher, prefix):
        keys = {key.decode(): value.decode() for key, _, value in self.client.kv_list(prefix)}
        watcher.wait_until(lambda: watcher.events("copy")[-1:] == [keys], f"the copy {keys}")

    def assert_all_were_processed(self, producer, consumer):
        """End these programs. Each confirmed message was stored once, and its job was done."""
        producer.finish()
        wait_until(lambda: self.counts() == (0, 0, 0), WAIT_S, "the queue is empty")
        consumer.signal(signal.SIGTERM)
        consumer.finish()
        done = {(message["id"], message["text"]) for message in consumer.events("done")}
        self.assertEqual(done, {tuple(pair) for pair in producer.events("confirmed")})

    def take_turns_in_python(self, name, folder):
        """Do as `takeTurns` of probes.mjs does. Return the growing list of fencing numbers, and a
        function that ends the turns."""
        numbers, errors, stop = [], [], threading.Event()

        def take_turns():
            try:
                while not stop.wait(0.5):
                    with self.client.lock(name, ttl_s=30) as lock:
                        os.mkdir(folder)
                        numbers.append(lock.number)
                        stop.wait(0.1)
                        os.rmdir(folder)
            except Exception as error:  # noqa: BLE001  # `finish` reports it
                errors.append(error)

        def finish():
            stop.set()
            thread.join()
            self.assertEqual(errors, [])

        thread = threading.Thread(target=take_turns)
        thread.start()
        self.addCleanup(finish)
        return numbers, finish

    def test_a_failover_and_a_restart_of_the_web_process(self):
        holder = self.probe("hold", "mail/long")
        holder.wait_for("number")
        slow = self.start_slow_job()
        _, (first_lease,) = self.queue.leases()
        consumer = self.start("consumer.mjs")
        producer = self.probe("produce", "mail")
        for name in ("kept", "changed", "deleted", "deleted in the outage"):
            self.client.kv_put(f"mail flags/{name}", "old")
        self.client.kv_put("mail flags/large", "é\u2028\n" * 50_000)
        watcher = self.probe("follow", "mail flags/")
        inside = str(self.folder / "inside")
        locker = self.probe("takeTurns", "mail/turns", inside)
        python_numbers, finish_python = self.take_turns_in_python("mail/turns", inside)

        def wait_for_progress():
            producer.wait_for_more("confirmed", 10)
            self.wait_for_copy(watcher, "mail flags/")

        wait_for_progress()
        locker.wait_for("number", 6)
        self.cluster.leader().kill()
        self.client.kv_delete("mail flags/deleted")
        wait_for_progress()

        self.web.kill()
        producer.wait_for_warning("fetch failed")
        self.client.kv_delete("mail flags/deleted in the outage")
        self.client.kv_put("mail flags/changed", "new")
        self.web.start()
        wait_for_progress()
        producer.finish()
        self.assertEqual([copy for copy in watcher.events("copy") if len(copy) < 3], [])

        turn_count = len(python_numbers)
        locker.wait_for_more("number", 2)
        locker.finish()
        wait_until(lambda: len(python_numbers) > turn_count, WAIT_S, "a turn of Python")
        finish_python()
        numbers = [*python_numbers, *locker.events("number")]
        self.assertEqual(len(numbers), len(set(numbers)))

        # The slow job and the long lock outlast their first 30 s.
        expiry_ms = first_lease.taken_ms + LEASE_MS
        time.sleep(max(0, expiry_ms - self.queue.leases()[0]) / 1000)  # cheaper than polling
        wait_until(lambda: self.queue.leases()[0] > expiry_ms + 1000, WAIT_S, "the first 30 s")
        self.assertIn(first_lease.delivery, [lease.delivery for lease in self.queue.leases()[1]])
        with self.assertRaises(LockError), self.client.lock("mail/long", wait_s=0):
            pass
        holder.finish()
        self.assertIsNone(self.client.kv_get("mail/long"))
        slow.signal(signal.SIGTERM)
        slow.finish()
        self.assertEqual([message["text"] for message in slow.events("done")], ["slow"])
        self.assert_all_were_processed(producer, consumer)

    def test_a_silent_web_process(self):
        holder = self.probe("hold", "mail/silent")
        (number,) = holder.wait_for("number")
        consumer = self.start("consumer.mjs")
        producer = self.probe("produce", "mail")
        self.client.kv_put("mail silent/a", "1")
        watcher = self.probe("follow", "mail silent/")
        self.wait_for_copy(watcher, "mail silent/")
        consumer.wait_for("done")

        self.web.suspend()
        self.addCleanup(self.web.resume)
        self.client.kv_delete("mail silent/a")
        with self.client.lock("mail/silent", wait_s=WAIT_S) as lock:
            self.assertEqual(holder.events("lost"), ["not renewed in time"])
            self.assertGreater(lock.number, number)
            producer.wait_for_warning("timeout")
            consumer.wait_for_warning("timeout")
            watcher.wait_for_warning("no heartbeat")

            self.web.resume()  # it now executes the requests that have timed out, too
            holder.finish(status=1)
            self.assertIsNotNone(self.client.kv_get("mail/silent"))
        self.wait_for_copy(watcher, "mail silent/")
        producer.wait_for_more("confirmed", 3)
        self.assert_all_were_processed(producer, consumer)

    def test_a_refused_renewal_stops_the_work(self):
        consumer = self.start_slow_job()
        holder = self.probe("hold", "mail/taken")
        holder.wait_for("number")
        self.client.kv_put("mail/taken", "another owner")
        self.queue.purge(leased=True)

        self.assertRegex(holder.wait_for("lost")[0], "^status 409")
        holder.finish(status=1)
        self.assertEqual(self.client.kv_get("mail/taken").text, "another owner")
        self.assertRegex(consumer.wait_for("lost")[0], "^status 410")
        self.queue.enqueue("next")
        self.assertEqual(consumer.wait_for("done")[0]["text"], "next")

    def test_the_watch_starts_again_after_missed_changes(self):
        """The stream is fake, because a real one has `gone` only after falling far behind."""
        listing = [{"type": "put", "key": "a", "value": "1"}, {"type": "synced"}]
        relisting = [{"type": "put", "key": "b", "value": "2"}, {"type": "synced"}]
        server = self.enterContext(socket.create_server((HOST, 0)))
        server.settimeout(WAIT_S)
        watcher = self.probe("follow", "", RAFTNET_WEB=f"http://{HOST}:{server.getsockname()[1]}")
        for events in ([*listing, {"type": "gone"}, *relisting], relisting):
            stream = "".join(f"data: {json.dumps(event)}\n\n" for event in events)
            while not (connection := self.enterContext(server.accept()[0])).recv(4096):
                pass  # fetch may open a connection that it does not use
            connection.sendall(f"HTTP/1.1 200 OK\r\n\r\n{stream}".encode())
        self.assertEqual(watcher.wait_for("copy", 2), [{"a": "1"}, {"b": "2"}])

    def test_a_failed_job_waits_for_the_backoff(self):
        failing, _ = self.queue.enqueue_batch(["failing", "next"])
        consumer = self.start("consumer.mjs")
        self.assertEqual(consumer.wait_for("done")[0]["text"], "next")
        _, (message,) = self.queue.inspect(state="delayed")
        self.assertEqual([event.text for event in message.history], [b"Error: a & b #1 failed"])

        self.queue.promote([failing])
        retried = consumer.wait_for("done", 2)[1]
        self.assertEqual((retried["id"], retried["deliveries"]), (failing, 2))

    def test_a_stop_in_an_outage_finishes_the_job_and_takes_no_other(self):
        busy = self.start_slow_job()
        idle = self.start("consumer.mjs")
        wait_until(self.queue.waiters, WAIT_S, "the idle consumer waits")
        self.web.kill()
        idle.wait_for_warning("retrying")
        idle.signal(signal.SIGTERM)
        idle.finish()

        busy.signal(signal.SIGINT)
        busy.process.stdin.close()
        busy.wait_for_warning("retrying /ack/")
        self.queue.enqueue("next")
        self.web.start()
        busy.finish()
        self.assertEqual(self.counts(), (1, 0, 0))
        _, (message,) = self.queue.inspect()
        self.assertEqual((message.message, message.deliveries), (b"next", 0))

    def test_a_message_that_arrives_at_a_stop_is_not_left_leased(self):
        mailer = self.start("mailer.mjs")
        wait_until(self.queue.waiters, WAIT_S, "the consumer waits")
        mailer.process.send_signal(signal.SIGTERM)
        self.queue.enqueue(json={"to": "ada"})
        mailer.finish()
        outcomes = [(["mail to ada"], (0, 0, 0)), ([], (1, 0, 0))]  # if its wait had just ended
        self.assertIn((mailer.lines, self.counts()), outcomes)

    def test_each_recipe_throws_a_refusal_at_once(self):
        program = self.probe("tryEach", "outside/")
        program.finish()
        self.assertEqual((program.events("status"), program.errors), ([403] * 4, ""))

    def test_the_shell_command_gets_each_message_as_data(self):
        texts = ["$(touch run) `touch run`; touch run", "'\"; touch run; \"'", "-n", "a  *\nb"]
        self.queue.enqueue_batch([*texts, "fail"])
        job = 'sh -c \'[ "$1" != fail ] && printf "%s|" "$1"\' -- "$(cat)"'
        done = launch.mqclient(
            [],
            *("work", "shell:run", "-q", "mail", "--processes", 1, "--burst"),
            cwd=self.folder,
            env=os.environ | {"JOB": job, "RAFTNET_URL": self.token, "PYTHONPATH": ROOT},
        )
        self.assertEqual((done.returncode, done.stdout.split("|")), (0, [*texts, ""]), done.stderr)
        self.assertFalse((self.folder / "run").exists())
        self.assertEqual(self.counts(), (0, 0, 1))
        self.assertEqual(self.queue.inspect(state="delayed")[1][0].message, b"fail")


if __name__ == "__main__":
    unittest.main()
