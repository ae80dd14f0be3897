"""`dequeue` into a pipe takes only what its reader reads, and signals end it in order."""

import contextlib
import io
import itertools
import os
import random
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from raftnet.cli.lines import outputpipe
from raftnet.cli.output import Output
from raftnet.client import Client
from raftnet.client.calls.operation import OPERATION_AT
from raftnet.wire import commands, requests
from raftnet.wire.operations import Operation
from tests.cli.test_going_on import GoingOn
from tests.support import fakenode, launch
from tests.thorough import runs
from tools.processes import wait_until

LIMIT_S = 120.0
JOBS = [str(number) for number in range(300)]
FOLLOW = ("dequeue", "--follow")
ALL = ("dequeue", "-n", "all")
SIGNALS = ("SIGINT", "SIGTERM", "SIGHUP")
ENDINGS = ("head", "break", *SIGNALS)


def with_default_signals():
    for name in SIGNALS:
        signal.signal(getattr(signal, name), signal.SIG_DFL)


@unittest.skipUnless(sys.platform == "linux", "only Linux reports the unread bytes of a pipe")
class PipeCase(GoingOn):
    def setUp(self):
        super().setUp()
        self.queue = self.enterContext(Client([self.leader.address])).queue()

    def start(self, *words, **options):
        return super().start(*words, **{"bufsize": 0, "preexec_fn": with_default_signals} | options)

    def fill(self, texts=JOBS):
        self.queue.purge()
        self.queue.enqueue_batch(texts)
        self.cluster.bodies.clear()

    def left(self):
        return [message.decode() for message in self.cluster.messages()]

    def batches(self):
        """Return how many messages each DEQUEUE has asked for."""
        bodies = dict.fromkeys(self.cluster.bodies)  # a redirected request arrives twice
        sent = [body[requests.REQUEST_HEAD_BYTES + OPERATION_AT :] for body in bodies]
        return [commands.decode_dequeue(each)[1] for each in sent if each[0] == Operation.DEQUEUE]

    def until_left(self, count):
        wait_until(lambda: len(self.left()) <= count, LIMIT_S, "messages are dequeued")

    def end_of(self, process):
        """Return the exit status and stderr."""
        return process.wait(LIMIT_S), process.stderr.read().decode()


class ReaderTest(PipeCase):
    def test_a_reader_that_reads_nothing_costs_nothing(self):
        for words in (FOLLOW, (*FOLLOW, "-n", "300"), ALL, ("dequeue", "-n", "20000")):
            with self.subTest(words):
                self.fill()
                reader, writer = os.pipe()
                process = self.start(*words, stdout=writer)
                os.close(writer)
                os.read(reader, 1)  # the line feed stays unread
                os.close(reader)
                status, err = self.end_of(process)
                self.assertEqual((status, self.left()), (141, JOBS[1:]))
                advice = shlex.split(err.partition("minutes with ")[2])
                wait = ["--wait", "0.01"] * ("--follow" in words)
                self.assertEqual(self.run_words(*words, *wait, *advice)[1].split(), JOBS)

    def test_a_unix_socket_is_a_pipe(self):
        self.fill()
        reader, writer = socket.socketpair()
        with reader, writer:
            process = self.start(*FOLLOW, stdout=writer.fileno())
            self.assertEqual(reader.recv(9, socket.MSG_PEEK), b"0\n")
        self.assertEqual((self.end_of(process)[0], self.left()), (141, JOBS[1:]))

    def test_a_socket_that_is_closed_during_the_check_does_not_count_as_read(self):
        reader, writer = socket.socketpair()
        with reader, writer, writer.makefile("wb", buffering=0) as stdout:
            stdout.write(b"unread")
            pipe = outputpipe.output_pipe(mock.Mock(), Output(stdout, io.StringIO()))
            has_unread_bytes = pipe._has_unread_bytes
            pipe._has_unread_bytes = lambda: reader.close() or has_unread_bytes()
            self.assertRaises(BrokenPipeError, pipe.next_batch_size)

    def test_a_reader_that_has_gone_ends_the_wait_for_messages(self):
        self.fill(["a"])
        process = self.start(*FOLLOW)
        self.assertEqual(process.stdout.readline(), b"a\n")
        wait_until(self.cluster.waits, LIMIT_S, "the command waits")
        process.stdout.close()
        self.assertEqual(self.end_of(process), (141, ""))
        self.assertEqual(self.cluster.waits(), [])

    def test_batches_at_most_double(self):
        for words in ((*FOLLOW, "-n", "300"), ALL):
            with self.subTest(words):
                self.fill()
                out, _ = self.start(*words).communicate(timeout=LIMIT_S)
                self.assertEqual(out.decode().split(), JOBS)
                batches = self.batches()
                self.assertEqual(batches[0], 1)
                self.assertGreater(max(batches), 1)
                for earlier, later in itertools.pairwise(batches):
                    self.assertLessEqual(later, 2 * earlier)

    def test_single_messages_let_no_batch_grow(self):
        process = self.start(*FOLLOW)
        for _ in range(5):
            self.queue.enqueue("a")
            self.assertEqual(process.stdout.readline(), b"a\n")
        self.assertLessEqual(max(self.batches()), 2)

    def test_a_file_gets_full_batches(self):
        self.fill()
        self.assertEqual(self.run_words(*FOLLOW, "-n", "300")[1].split(), JOBS)
        self.assertEqual(self.batches(), [300])

    def test_all_ends_although_its_reader_enqueues(self):
        self.fill(JOBS[:5])
        process = self.start(*ALL)
        for line in process.stdout:
            self.queue.enqueue(line.rstrip())
            self.assertLess(len(self.batches()), 10)
        self.assertEqual(self.end_of(process), (0, ""))

    def test_a_pipe_resumes_a_larger_batch(self):
        self.fill()
        self.leader.script += [fakenode.DEAF] + [fakenode.SILENT_BEFORE] * 99
        with mock.patch("raftnet.client.core.session.RESEND_S", 0.1):
            err = self.run_words("--timeout", "0.1", *FOLLOW, "--wait", "0.1")[2]
        self.leader.script.clear()
        process = self.start(*FOLLOW, "--wait", "0.01", "--resume", err.split()[-1])
        self.assertEqual(process.communicate(timeout=LIMIT_S)[0].decode().split(), JOBS)


class SignalsTest(PipeCase):
    def test_a_message_on_its_way_is_printed(self):
        for words, number in ((FOLLOW, signal.SIGTERM), (ALL, signal.SIGHUP)):
            with self.subTest(words):
                self.fill()
                self.leader.script.append(fakenode.DEAF)
                process = self.start(*words)
                self.until_left(len(JOBS) - 1)
                process.send_signal(number)
                process.send_signal(number)  # as `timeout` does
                out, err = process.communicate(timeout=LIMIT_S)
                self.assertEqual((process.returncode, out), (-number, b"0\n"), err)
                self.assertEqual(self.left(), JOBS[1:])

    def test_a_message_on_its_way_can_be_resumed_if_the_reader_ends_too(self):
        for words in (FOLLOW, ALL):
            with self.subTest(words):
                self.fill(["a"])
                self.leader.script.append(fakenode.DEAF)
                process = self.start(*words)
                self.until_left(0)
                process.stdout.close()
                process.send_signal(signal.SIGTERM)
                token = self.end_of(process)[1].split("--resume ")[1].split()[0]
                out = self.run_words(*words, "--wait", "0.01", "--resume", token)[1]
                self.assertEqual(out, "a\n")

    def test_an_ignored_signal_stays_ignored(self):
        def ignore():
            with_default_signals()
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            signal.signal(signal.SIGHUP, signal.SIG_IGN)

        process = self.start(*FOLLOW, preexec_fn=ignore)
        for number in (signal.SIGHUP, signal.SIGINT):
            wait_until(self.cluster.waits, LIMIT_S, "the command waits")
            process.send_signal(number)
            self.queue.enqueue("a")
            self.assertEqual(process.stdout.readline(), b"a\n")
        process.terminate()
        status, err = self.end_of(process)
        self.assertEqual(status, -signal.SIGTERM)
        self.assertIn("interrupted: 2 messages were dequeued", err)

    def test_enqueue_says_how_to_continue(self):
        process = self.start("enqueue", "-", stdin=subprocess.PIPE)
        process.stdin.write(b"a\n\n")
        self.assertEqual(process.stdout.readline(), b"1\n")
        process.terminate()
        status, err = self.end_of(process)
        self.assertEqual(status, -signal.SIGTERM)
        self.assertEqual(self.go_on(err, b"a\n\nb\n"), (0, "2\n", ""))


@unittest.skipUnless(shutil.which("bash"), "needs bash")
class SeededTest(PipeCase):
    """Shell pipelines are ended at random points. Every message is processed or queued, except the
    last batch and the job that the reader was working on."""

    def run_pipeline(self, chance, ending, done):
        """Run a pipeline that appends the jobs to `done`, and end it. Return whether its reader is
        slow."""
        dequeue = shlex.join(launch.command([self.leader.address], *chance.choice((FOLLOW, ALL))))
        jobs = chance.randint(1, 4)
        pause_s = chance.choice((0.001, 0.1))
        loop = f'while read -r job; do sleep {pause_s}; echo "$job" >> "$0"'
        if ending == "head":
            reader = f'head -n {jobs} > "$0"'
        elif ending == "break":
            reader = f"{loop}; [ $job = {jobs} ] && break; done"
        else:
            reader = f"{loop}; done"
        with subprocess.Popen(
            ["bash", "-c", f"{dequeue} | {reader}", done],
            stderr=subprocess.PIPE,
            start_new_session=True,
            preexec_fn=with_default_signals,  # noqa: PLW1509
        ) as shell:
            try:
                if ending in SIGNALS:
                    wait_until(lambda: len(done.read_text().split()) >= jobs, LIMIT_S, "it works")
                    os.killpg(shell.pid, getattr(signal, ending))
                _, err = shell.communicate(timeout=LIMIT_S)  # until the whole pipeline has ended
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(shell.pid, signal.SIGKILL)
        self.assertNotIn(b"Traceback", err)
        return ending != "head" and pause_s == 0.1

    def test_only_the_last_batch_is_lost(self):
        done = Path(self.enterContext(tempfile.TemporaryDirectory()), "done")
        for seed in range(runs(5, 10, longest=300)):
            with self.subTest(seed=seed):
                self.fill()
                done.write_text("")
                ending = ENDINGS[seed % len(ENDINGS)]
                is_slow = self.run_pipeline(random.Random(seed), ending, done)
                processed, queued = done.read_text().split(), self.left()
                self.assertEqual(processed, JOBS[: len(processed)])
                self.assertEqual(queued, JOBS[len(JOBS) - len(queued) :])
                # A reader that has emptied the pipe holds part of a batch, which may be followed by
                # one more.
                *_, received, in_flight = 0, *self.batches()
                lost = len(JOBS) - len(processed) - len(queued)
                self.assertLessEqual(lost, 3 if is_slow else received + in_flight)


if __name__ == "__main__":
    unittest.main()
