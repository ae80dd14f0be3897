"""`enqueue -` and `dequeue --follow`, broken off and gone on with by the command of the last line:
no message is lost, and none comes twice."""

import contextlib
import itertools
import os
import re
import shlex
import signal
import subprocess
import tempfile
import time
import unittest
from unittest import mock
from zlib import crc32

from raftnet.cli.lines import following, lineactions
from raftnet.cli.lines.lineplace import LinePlace, parse_line_place
from raftnet.client import Client, Queue
from raftnet.client.core.session import ClientSession, enqueue_encoder
from raftnet.client.internal import pacing
from raftnet.errors import ErrorCode
from raftnet.wire import requests
from tests.cli.commandlines import CommandLineCase
from tests.cli.terminals import Typed, wait_until_asleep
from tests.support import fakenode
from tests.thorough import only_thorough, runs


class GoingOn(CommandLineCase):
    def go_on(self, err: str, given: bytes = b"") -> tuple[int, str, str]:
        """Do what the last line says. A time limit that was meant to run out is longer now."""
        words = shlex.split(err.splitlines()[-1].partition("mqclient.py ")[2])
        self.assertTrue(words, err)
        if "--timeout" in words:
            words[words.index("--timeout") + 1] = "20"
        return self.run_words(*words, given=given)


class Lines(GoingOn):
    given = b"".join(b"%d\n" % number for number in range(2_500))
    lines = given.split()

    def setUp(self):
        super().setUp()
        patch = mock.patch.object(lineactions, "_GRACE_S", 0.05)
        patch.start()
        self.addCleanup(patch.stop)

    def test_no_answer_at_any_place(self):
        """To the first requests, or to one that is executed or not."""
        for before in range(2 - runs(1, 2), runs(2, 4)):
            for how in (fakenode.SILENT_AFTER, fakenode.SILENT_BEFORE):
                with self.subTest(before=before, how=how):
                    queue = f"{before} {how}"
                    self.leader.script += [None] * before + [how] * 99
                    status, out, err = self.run_words(
                        "--timeout",
                        "20" if before == 3 else "0.1",
                        "enqueue",
                        "-q",
                        queue,
                        "-",
                        given=self.given,
                    )
                    self.leader.script.clear()
                    if before == 3:
                        self.assertEqual(status, 0)
                    else:
                        self.assertEqual(status, 4, err)
                        self.assertIn("possibly enqueued", err)
                        status, more, err = self.go_on(err, self.given)
                        self.assertEqual((status, err), (0, ""))
                        out += more
                    self.assertEqual(self.cluster.messages(queue.encode()), self.lines)
                    self.assertEqual(len(set(out.split())), len(self.lines))

    @only_thorough
    def test_requests_that_were_cut_elsewhere(self):
        """What the earlier command sent may arrive while the later one asks."""
        encode = enqueue_encoder(b"Q")
        check = open_check = crc32(encode(b""))
        for line in self.lines[:2_400]:
            open_check = crc32(line, open_check ^ 1)
        for cuts in ((1,), (3, 5), (700, 900), (2_000,)):
            with self.subTest(cuts):
                session = ClientSession()
                first = 0
                for cut in cuts:
                    body = requests.encode_request(
                        session.session, first + 1, 0, [encode(x) for x in self.lines[first:cut]]
                    )
                    self.cluster.apply(body)
                    first = cut
                place = LinePlace(1, check, session.session, 1, 2_400, 0, open_check).sent_now()
                words = ["enqueue", "-q", "Q", "-", "--resume", str(place)]
                status, out, err = self.run_words(*words, given=self.given)
                self.assertEqual((status, len(out.split()), err), (0, 2_500, ""))
                self.assertEqual(self.cluster.messages(b"Q"), self.lines)
                status, _, err = self.run_words(*words, given=self.given)  # those replies are gone
                self.assertEqual(self.cluster.messages(b"Q"), self.lines)
                self.assertEqual(status, 1)
                self.assertIn("it is no longer known whether lines 1 to 2400", err)
                with Client([self.leader.address]) as client:
                    client.queue("Q").purge()

    @only_thorough
    def test_another_input(self):
        self.leader.script += [None, *[fakenode.SILENT_AFTER] * 99]
        err = self.run_words("--timeout", "0.1", "enqueue", "-", given=self.given)[2]
        self.leader.script.clear()
        for given in (b"x" + self.given, b"1\n2\n", self.given[:6_000]):
            status, out, told = self.go_on(err, given)
            self.assertEqual((status, out), (2, ""))
            self.assertIn("--resume", told)
        status, out, told = self.go_on(err.replace("enqueue", "enqueue --priority 1"), self.given)
        self.assertEqual((status, out), (2, ""))
        self.assertEqual(self.go_on(err, self.given)[0], 0)
        self.assertEqual(self.cluster.messages(), self.lines)

    def test_other_lines_are_not_confirmed_in_the_place_of_open_ones(self):
        self.leader.script += [fakenode.SILENT_AFTER] * 99
        err = self.run_words("--timeout", "0.1", "enqueue", "-", given=b"a\nb\n")[2]
        self.leader.script.clear()
        self.assertIn("lines 1 to 2 were possibly enqueued", err)
        for given in (b"a\nx\n", b"x\ny\nz\n", b"a\n"):
            status, out, told = self.go_on(err, given)
            self.assertEqual((status, out), (2, ""), told)
            self.assertIn("--resume", told)
        self.assertEqual(self.go_on(err, b"a\nb\nc\n"), (0, "1\n2\n3\n", ""))
        self.assertEqual(self.cluster.messages(), [b"a", b"b", b"c"])

    def test_blank_lines_keep_their_places(self):
        given = b"\n" + self.given.replace(b"\n", b"\n\n")
        for before in (0, 1):
            for how in (fakenode.SILENT_AFTER, fakenode.SILENT_BEFORE):
                with self.subTest(before=before, how=how):
                    queue = f"{before} {how}"
                    self.leader.script += [None] * before + [how] * 99
                    _, out, err = self.run_words(
                        "--timeout", "0.1", "enqueue", "-q", queue, "-", given=given
                    )
                    self.leader.script.clear()
                    self.assertIn(f"lines {2 * len(out.split()) + 1} to 5001 were possibly", err)
                    self.assertEqual(self.go_on(err, given)[0], 0)
                    self.assertEqual(self.cluster.messages(queue.encode()), self.lines)

    def test_the_advice_to_skip_lines_counts_blank_ones(self):
        given = b"a\n\n\nb\n"
        self.leader.script += [fakenode.SILENT_AFTER] * 99
        err = self.run_words("--timeout", "0.1", "enqueue", "-", given=given)[2]
        self.leader.script.clear()
        self.leader.script.append(fakenode.Refuse(ErrorCode.SESSION_EXPIRED))
        self.assertIn("--resume 5 to skip these lines", self.go_on(err, given)[2])

    def test_refused_and_too_long_lines_keep_their_places(self):
        self.run_words("configure", "-q", "G", "--max-bytes", "9000")
        lines = [b"x" * 9_001 if number % 700 == 0 else b"y" for number in range(1, 3_501)]
        lines[5] = lines[2_000] = bytes(1024 * 1024 + 1)
        given = b"\n".join(lines) + b"\n"
        self.leader.script += [None, None, *[fakenode.SILENT_AFTER] * 99]
        _, out, err = self.run_words("--timeout", "0.1", "enqueue", "-q", "G", "-", given=given)
        self.leader.script.clear()
        status, more, told = self.go_on(err, given)
        self.assertEqual(status, 1, told)
        self.assertEqual(len((out + more).split()), 3_500 - 7)
        named = [int(number) for number in re.findall(r"lines? (\d+) was not", err + told)]
        self.assertEqual(set(named), {6, 700, 1_400, 2_001, 2_100, 2_800, 3_500})

    def test_ctrl_c_ends_in_order(self):
        process = self.start("enqueue", "-", stdin=subprocess.PIPE)
        process.stdin.write(b"1\n2\n")
        process.stdin.flush()
        self.assertEqual([process.stdout.readline() for _ in range(2)], [b"1\n", b"2\n"])
        process.send_signal(signal.SIGINT)
        self.assertEqual(process.wait(20), 130)
        err = process.stderr.read().decode()
        self.assertIn("interrupted: lines 1 to 2 were enqueued\n", err)
        self.assertEqual(self.go_on(err, b"1\n2\n3\n"), (0, "3\n", ""))
        self.assertEqual(self.cluster.messages(), [b"1", b"2", b"3"])

    @only_thorough
    def test_ctrl_c_while_nobody_answers(self):
        self.leader.script += [None, *[fakenode.SILENT_AFTER] * 99]
        with tempfile.TemporaryFile() as file:
            file.write(self.given)
            file.seek(0)
            process = self.start("enqueue", "-", stdin=file)
            self.wait_until(lambda: len(self.cluster.messages()) > 1_000)
            for _ in range(2):  # the second one waits for no answer
                wait_until_asleep(process.pid)  # two that are pending are one
                process.send_signal(signal.SIGINT)
            self.assertEqual(process.wait(20), 130)
        self.leader.script.clear()
        err = process.stderr.read().decode()
        self.assertIn("possibly enqueued", err)
        self.assertEqual(self.go_on(err, self.given)[0], 0)
        self.assertEqual(self.cluster.messages(), self.lines)

    def wait_until(self, holds) -> None:
        deadline = time.monotonic() + 20
        while not holds():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.005)

    def test_places_as_text(self):
        for place in (
            LinePlace(5),
            LinePlace(5, 0xAB),
            LinePlace(7, 1, b"s" * 16, 3, 9, 5),
            LinePlace(7, 1, b"s" * 16, 3, 9, 5, 0),
        ):
            self.assertEqual(parse_line_place(str(place)), place)
        for text in ("0", "5:", "5:xyz", "5:0000000g", "5:00000001:00", "1:" * 5 + "1", "9" * 16):
            self.assertEqual(self.run_words("enqueue", "-", "--resume", text)[0], 2, text)


class Following(GoingOn):
    def setUp(self):
        super().setUp()
        self.all = [str(number) for number in range(120)]
        patch = mock.patch.object(following, "_PIECE", 100)
        patch.start()
        self.addCleanup(patch.stop)
        self.fill(self.all)

    def fill(self, texts: list[str]) -> None:
        with Client([self.leader.address]) as client:
            client.queue().purge()
            client.queue().enqueue_many(texts)

    def test_as_many_as_are_wanted(self):
        self.assertEqual(self.run_words("dequeue", "--follow", "-n", "3")[:2], (0, "0\n1\n2\n"))
        status, out, _ = self.run_words("--json", "dequeue", "--follow", "--wait", "0.05")
        self.assertEqual((status, len(out.splitlines())), (0, 117))
        self.assertEqual(out.splitlines()[0], '{"id": 4, "text": "3"}')
        self.assertEqual(self.run_words("dequeue", "--follow", "--wait", "0.01")[0], 3)
        self.assertEqual(self.run_words("dequeue", "--follow", "--lease", "5")[0], 2)

    def test_no_answer(self):
        for more in ([], ["-n", "110"]):
            with self.subTest(more):
                self.fill(self.all)
                self.leader.script += [None, fakenode.DEAF] + [fakenode.SILENT_BEFORE] * 99
                with mock.patch("raftnet.client.core.session.RESEND_S", 0.1):
                    status, out, err = self.run_words(
                        "--timeout", "0.1", "dequeue", "--follow", "--wait", "0.1", *more
                    )
                self.assertEqual((status, len(out.split())), (4, 100))
                self.leader.script.clear()
                status, rest, _ = self.go_on(err)
                wanted = self.all[: 110 if more else None]
                self.assertEqual((status, (out + rest).split()), (0, wanted))

    def ctrl_c_before_request(self, number: int) -> contextlib.AbstractContextManager:
        """Interrupt that dequeue request, counted from 1, before anything of it is sent."""
        real, calls = pacing.dequeue_part, itertools.count(1)

        def dequeue_part(*arguments):
            if next(calls) == number:
                raise KeyboardInterrupt
            return real(*arguments)

        return mock.patch.object(pacing, "dequeue_part", dequeue_part)

    def test_ctrl_c_between_two_requests_repeats_no_message(self):
        with self.ctrl_c_before_request(2):
            status, out, err = self.run_words("dequeue", "--follow", "--wait", "0.1")
        self.assertEqual((status, out.split()), (130, self.all[:100]))
        self.assertEqual(self.go_on(err)[1].split(), self.all[100:])

    def test_ctrl_c_after_a_plain_dequeue_has_printed_repeats_no_message(self):
        real, calls = Queue.dequeue_pieces, itertools.count(1)

        def dequeue_pieces(*arguments):
            yield from real(*arguments)
            if next(calls) == 1:
                raise KeyboardInterrupt

        with mock.patch.object(Queue, "dequeue_pieces", dequeue_pieces):
            status, out, err = self.run_words("dequeue", "-n", "3")
        self.assertEqual((status, out.split()), (130, self.all[:3]))
        self.assertNotIn("--resume", err)

    def test_ctrl_c_before_a_resumed_request_keeps_its_token(self):
        self.leader.script += [fakenode.DEAF] + [fakenode.SILENT_BEFORE] * 99
        with mock.patch("raftnet.client.core.session.RESEND_S", 0.1):
            status, out, err = self.run_words(
                "--timeout", "0.1", "dequeue", "--follow", "--wait", "0.1"
            )
        self.assertEqual((status, out), (4, ""))
        self.leader.script.clear()
        with self.ctrl_c_before_request(1):
            status, out, err = self.go_on(err)
        self.assertEqual((status, out), (130, ""))
        self.assertEqual(self.go_on(err)[1].split(), self.all)

    @only_thorough
    def test_ctrl_c(self):
        process = self.start("dequeue", "--follow")
        came = [process.stdout.readline() for _ in self.all]
        self.assertEqual(b"".join(came).decode().split(), self.all)
        Lines.wait_until(self, self.cluster.waits)
        process.send_signal(signal.SIGINT)
        out, err = process.communicate(timeout=120)
        self.assertEqual((process.returncode, out), (130, b""))
        self.assertIn(b"interrupted: 120 messages were dequeued\n", err)
        self.assertEqual(self.cluster.waits(), [])

    def test_a_message_that_was_on_its_way_when_ctrl_c_came(self):
        for words in (["dequeue"], ["dequeue", "--follow"], ["dequeue", "--lease", "60"])[
            : runs(1, 3)
        ]:
            with self.subTest(words):
                self.fill(["x"] * 9)
                before = self.cluster.messages()
                self.leader.script.append(fakenode.DEAF)
                process = self.start(*words)
                Lines.wait_until(self, lambda: self.cluster.messages() != before)  # noqa: B023
                process.send_signal(signal.SIGINT)
                out, err = process.communicate(timeout=120)
                self.assertEqual(process.returncode, 130, err)
                self.assertEqual(
                    len(out.split()),
                    len(before) - len(self.cluster.messages()) + ("--lease" in words),
                    err,
                )


class OnATerminal(GoingOn):
    def typed(self, command: str, **options) -> Typed:
        program = self.start("--version").args[:2]
        return self.enterContext(
            Typed(
                [*program, *shlex.split(command)],
                env=os.environ
                | {
                    "HOME": self.enterContext(tempfile.TemporaryDirectory()),
                    "TERM": "xterm",
                    "RAFTNET_SERVERS": self.follower.address,
                },
                **options,
            )
        )

    def test_ctrl_c_ends_the_command_and_not_the_prompt(self):
        typed = self.typed("")
        typed.wait_for(rf"raftnet {self.follower.address}> ")
        for command in ("dequeue --wait 60", "dequeue --follow"):
            typed.type(f"{command}\n")
            typed.wait_for(re.escape(command))
            Lines.wait_until(self, self.cluster.waits)
            typed.type("\x03")
            typed.wait_for(r"> ")
        typed.type("enqu\t")
        typed.wait_for("enqueue ")
        typed.wait_until_it_reads()
        typed.type("half a line\x03")
        typed.wait_for(r"> ")
        typed.type("enqu\tx\n")
        typed.wait_for(r"\n1\n.*> ")
        typed.type("\x04")
        self.assertEqual(typed.process.wait(20), 0)

    @only_thorough
    def test_how_many_and_how_fast(self):
        with contextlib.ExitStack() as stack:
            reads, writes = os.pipe()
            out = stack.enter_context(tempfile.TemporaryFile())
            typed = self.typed("enqueue -", stdin=reads, stdout=out)
            os.close(reads)
            os.write(writes, b"x\n" * 5_000)
            typed.wait_for(r"mqclient: 5,000 lines enqueued")
            os.close(writes)
            self.assertEqual(typed.process.wait(20), 0)
            with contextlib.suppress(AssertionError):
                typed.wait_for("\0")  # all that came
            self.assertRegex(typed.shown, r"\r +\r$")


if __name__ == "__main__":
    unittest.main()
