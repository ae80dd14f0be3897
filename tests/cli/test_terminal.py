"""What mqclient says on a terminal only, so that scripts see no difference."""

import os
import pty
import tempfile
import threading
import unittest
from unittest import mock

from raftnet.cli.terminal import progress
from raftnet.cli.terminal.progress import WaitingLine
from raftnet.errors import ErrorCode
from raftnet.wire import requests
from raftnet.wire.frames import Kind
from tests.cli.commandlines import CommandLineCase
from tests.support import launch
from tests.support.fakenode import Refuse


class Terminal(CommandLineCase):
    """One command each."""

    def test_a_redirect_and_an_empty_queue_are_told(self):
        going = (
            f"mqclient: {self.follower.address} is not the leader; redirecting to "
            f"{self.leader.address}\n"
        )
        self.assertEqual(self.run_on_terminal("enqueue", "1"), (0, f"{going}1\n"))
        self.assertEqual(
            self.run_on_terminal("dequeue", "-q", "a b"),
            (3, f'{going}mqclient: no ready messages in queue "a b"\n'),
        )
        self.assertEqual(self.run_on_terminal("--json", "dequeue", "-q", "x"), (3, "[]\n"))
        self.assertEqual(self.run_words("dequeue", "-q", "x"), (3, "", ""))

    def test_settings_have_units_on_a_terminal_only(self):
        configure = (
            "configure",
            "-q",
            "q",
            "--ttl",
            "90m",
            "--max-messages",
            "0",
            "--max-bytes",
            "64M",
            "--dedup-window",
            "0",
        )
        piped = ["ttl\t5400", "max-messages\t0", "max-bytes\t67108864", "dedup-window\t0"]
        shown = [
            "ttl 1h30m",
            "max-messages 0 (unlimited)",
            "max-bytes 64M",
            "dedup-window 0 (no deduplication)",
        ]
        self.assertEqual(self.run_words(*configure)[1].splitlines(), piped)
        self.run_words("enqueue", "-q", "q", "x" * 2048)
        described = self.run_words("describe", "-q", "q")[1].splitlines()
        self.assertLessEqual({*piped, "ready-bytes\t2048", "backoff-max\t600"}, set(described))
        for words, more in (
            (configure, []),
            (("configure", "-q", "q"), ["backoff-max 10m"]),
            (("describe", "-q", "q"), ["ready-bytes 2K", "delayed 0"]),
        ):
            with self.subTest(words):
                lines = self.run_on_terminal(*words)[1].splitlines()
                self.assertLessEqual({*shown, *more}, {" ".join(line.split()) for line in lines})

    def test_control_characters_stay_text(self):
        _, text = self.run_on_terminal("dequeue", "-q", "\x1b[31m")
        self.assertIn('no ready messages in queue "\\u001b[31m"', text)
        self.assertEqual(self.run_on_terminal("execute", "a\x1b[31m\nb")[1].count("\n"), 1)

    def test_what_is_awaited_is_told_and_gone_before_the_result(self):
        shown = threading.Event()
        write = WaitingLine._write

        def note(line: WaitingLine, text: str) -> None:
            write(line, text)
            if f"a reply from {self.leader.address}" in text:
                shown.set()

        def answer(_: bytes) -> tuple[int, bytes]:
            shown.wait(20)
            return Kind.READ_REPLY, requests.encode_read_reply(1, 0, bytes(16))

        self.leader.handlers[Kind.READ] = answer
        with (
            mock.patch.object(progress, "FIRST_S", 0.02),
            mock.patch.object(progress, "_LOOK_S", 0.01),
            mock.patch.object(WaitingLine, "_write", note),
        ):
            status, text = self.run_on_terminal("size")
            self.assertEqual(status, 0)
            self.assertIn(f"still waiting for a reply from {self.leader.address}", text)
            self.assertTrue(text.endswith(" \r0\n"), "a line of blanks, and the result over it")
            shown.clear()
            status, text = self.run_on_terminal("--json", "--timeout", "0.2", "size")
            self.assertEqual(status, 4)
            self.assertNotIn("still waiting", text)
            shown.set()

    def test_a_message_is_awaited(self):
        with (
            mock.patch.object(progress, "FIRST_S", 0.02),
            mock.patch.object(progress, "_LOOK_S", 0.01),
        ):
            status, text = self.run_on_terminal("dequeue", "--wait", "0.5")
        self.assertEqual(status, 3)
        self.assertIn("still waiting for a message, ", text)

    def test_a_node_that_knows_no_leader(self):
        self.follower.script += [Refuse(ErrorCode.NOT_LEADER)] * 1_000
        self.leader.script += [Refuse(ErrorCode.NOT_LEADER)] * 1_000
        with (
            mock.patch.object(progress, "FIRST_S", 0.02),
            mock.patch.object(progress, "_LOOK_S", 0.01),
        ):
            status, text = self.run_on_terminal("--timeout", "0.5", "size")
        self.assertEqual(status, 4)
        self.assertIn(f"still waiting for a leader ({self.follower.address} has no leader), ", text)


class AtThePrompt(CommandLineCase):
    """On a terminal of its own."""

    def test_status_shows_the_members_when_the_only_server_is_gone(self):
        prompt, out = self.prompt()
        prompt._learn_members()
        self.follower.close()
        prompt.onecmd("status")
        lines = out.getvalue().decode().splitlines()
        self.assertEqual(
            [line.split()[0] for line in lines[1:3]], [self.follower.address, self.leader.address]
        )

    def test_two_prompts_keep_each_others_history(self):
        with tempfile.TemporaryDirectory() as home:
            prompts = []
            for _ in range(2):
                reads, writes = pty.openpty()
                self.addCleanup(os.close, reads)
                process = launch.start(
                    self,
                    [],
                    stdin=writes,
                    stdout=writes,
                    stderr=writes,
                    env=os.environ
                    | {"HOME": home, "TERM": "dumb", "RAFTNET_SERVERS": self.follower.address},
                )
                os.close(writes)
                self.wait_for(reads, b"> ")
                prompts.append((process, reads))
            for number, (process, terminal) in enumerate(prompts):
                os.write(terminal, b"size -q q%d\nexit\n" % number)
                self.wait_for(terminal, b"exit")
                self.assertEqual(process.wait(20), 0)
            with open(os.path.join(home, ".mqclient_history"), encoding="utf-8") as file:
                # libedit begins the file with a header, and escapes spaces.
                history = file.read().removeprefix("_HiStOrY_V2_\n").replace("\\040", " ")
            self.assertEqual(history.split("\n"), ["size -q q0", "exit", "size -q q1", "exit", ""])

    def wait_for(self, terminal: int, text: bytes) -> None:
        """Read until that came."""
        found = b""
        while text not in found:
            found += os.read(terminal, 65536)


if __name__ == "__main__":
    unittest.main()
