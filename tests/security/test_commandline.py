"""The command line against a secured cluster: secret, token, pipe, and what each refusal says."""

import contextlib
import io
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from raftnet.cli import parsers, shell
from raftnet.cli.commandline import main
from raftnet.cli.output import Output
from raftnet.client import Client
from raftnet.localcluster.processes import ROOT, LocalCluster, wait_until
from raftnet.security.credentials import format_url, read_url
from raftnet.security.secret import read_secret
from raftnet.wire import commands, greeting, kvcommands, requests
from raftnet.wire.frames import FrameReader, Kind, encode_frame
from tests.cli.terminals import Typed
from tests.support import forks, launch
from tests.support.secretfiles import secret, secret_file
from tests.support.steadyleader import STEADY_LEADER

WAIT_S = 60.0


def setUpModule():
    forks.instead_of_starts()
    Case.secret = secret_file()
    Case.cluster, Case.plain = (
        unittest.enterModuleContext(LocalCluster(1, arguments=STEADY_LEADER, secret=file))
        for file in (Case.secret, None)
    )
    Case.node = Case.cluster.start(WAIT_S).addresses[0]
    Case.plain.start(WAIT_S)


def run(*words, **environment):
    """Return (exit status, stdout, stderr) of the command line, run in this process."""
    out, err = io.TextIOWrapper(io.BytesIO()), io.StringIO()
    with (
        mock.patch.object(sys, "stdout", out),
        mock.patch.object(sys, "stderr", err),
        open(os.devnull) as nothing,
        mock.patch.object(sys, "stdin", nothing),
        mock.patch.dict(os.environ, environment),
    ):
        try:
            status = main(list(words))
        except SystemExit as error:
            status = error.code
    out.flush()
    return status, out.buffer.getvalue().decode(), err.getvalue()


def mac_of(url):
    """Return enough of a token's secret part to notice it in a text."""
    return read_url(url)[1].token[-32:][4:20]


class Case(unittest.TestCase):
    """`node` is the address of a cluster with the file `secret`."""

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def as_root(self, *words):
        return run("-s", self.node, "--secret", self.secret, *words)

    def create(self, name, *options):
        status, out, err = self.as_root("token", "create", name, *options)
        self.assertEqual((status, err, out.count("\n")), (0, "", 1))
        return out.strip()

    def start(self, *words, url, **options):
        return launch.start(
            self,
            [],
            *words,
            env=os.environ | {"RAFTNET_URL": url},
            **{"stdin": subprocess.PIPE} | options,
        )

    def assert_one_line(self, done, status, *parts):
        self.assertEqual((done[0], done[1], done[2].count("\n")), (status, "", 1), done)
        self.assertRegex(done[2], r"^mqclient: ")
        for part in parts:
            self.assertIn(part, done[2])


class SecretTest(Case):
    def test_a_new_file_is_private_and_never_replaced(self):
        path = str(self.folder / "new.secret")
        self.assertEqual(run("secret", "new", path, RAFTNET_SECRET_FILE=path), (0, "", ""))
        self.assertEqual(os.stat(path).st_mode & 0o777, 0o600)
        made = read_secret(path)
        self.assert_one_line(run("secret", "new", path), 1, "exists")
        self.assertEqual(read_secret(path), made)

    def test_without_openssl(self):
        self.assert_one_line(
            run("secret", "new", str(self.folder / "s"), PATH=str(self.folder)), 1, "install"
        )
        self.assertEqual(list(self.folder.iterdir()), [])

    def test_the_option_stands_anywhere_and_keeps_its_order(self):
        words = ["--secret", "a", "token", "--sec", "b", "list", "--secret=c", "--secret", "d"]
        self.assertEqual(
            parsers.secret_files(parsers.build_parser().parse_args(words)), ["a", "b", "c", "d"]
        )
        option = ("--secret", self.secret)
        for words in (
            (*option, "size"),
            ("size", *option),
            (*option, "size()"),
            (*option, "execute", "size"),
            ("size", "--secret", secret_file("2"), *option),
        ):
            self.assertEqual(run("-s", self.node, *words), (0, "0\n", ""), words)
        self.assertEqual(
            run("size", RAFTNET_SERVERS=self.node, RAFTNET_SECRET_FILE=self.secret), (0, "0\n", "")
        )

    def test_a_file_that_all_can_read_gets_one_warning(self):
        path = shutil.copy(self.secret, self.folder)
        os.chmod(path, 0o644)
        status, _, err = run("-s", self.node, "--secret", path, "why")
        self.assertEqual((status, err.count("\n"), err.count("chmod 600")), (0, 1, 1))


class TokenTest(Case):
    def listed(self, name):
        return [
            line.split("\t")
            for line in self.as_root("token", "list")[1].splitlines()
            if line.startswith(f"{name}\t")
        ]

    def test_create_list_url_revoke(self):
        url = self.create("shop", "--prefix", "shop.")
        self.assertEqual(run("enqueue", "-q", "shop.jobs", "x", RAFTNET_URL=url)[0], 0)
        self.assertEqual(run("dequeue", "-q", "shop.jobs", "-s", url), (0, "x\n", ""))
        self.assertEqual(self.listed("shop"), [["shop", "write", "shop.", "never"]])
        self.assertEqual(self.as_root("token", "url", "shop"), (0, f"{url}\n", ""))
        self.assertEqual(
            json.loads(self.as_root("token", "url", "shop", "--json")[1]),
            {"name": "shop", "url": url},
        )
        self.assert_one_line(self.as_root("token", "create", "shop"), 1, "exists")
        admin = self.create("boss", "--role", "admin")
        for words in (("create", "x"), ("url", "shop")):
            self.assert_one_line(run("token", *words, "-s", admin), 1, "--secret FILE")
        self.assertEqual(run("token", "revoke", "shop", "-s", admin), (0, "", ""))
        self.assert_one_line(run("token", "revoke", "shop", "-s", admin), 3, "token list")
        self.assertEqual(self.listed("shop"), [])

    def test_the_list_escapes_a_prefix_and_shows_the_expiry(self):
        with mock.patch("time.time", return_value=86_400.0):
            self.create("odd", "--role", "read", "--prefix", "a\t\x1b[2J", "--expires", "1h")
        ((_, role, prefix, expiry),) = self.listed("odd")
        self.assertTrue(prefix.isprintable(), prefix)
        self.assertEqual((role, expiry), ("read", "1970-01-02T01:00:00Z (expired)"))
        self.assertIn(
            {"name": "odd", "role": "read", "prefix": "a\t\x1b[2J", "expires_ms": 90_000_000},
            json.loads(self.as_root("token", "list", "--json")[1]),
        )

    def test_wrong_arguments(self):
        for words in (
            ["Shop"],
            ["root"],
            ["a", "--role", "admin", "--prefix", "p"],
            ["a", "--prefix", "p" * 256],
        ):
            self.assert_one_line(self.as_root("token", "create", *words), 2)

    def test_a_prefix_leaves_why_status_and_completion_working(self):
        url = self.create("narrow", "--prefix", "n.")
        self.as_root("enqueue", "-q", "other", "x")
        for words in (
            ["enqueue", "-q", "n.jobs", "x"],
            ["kv", "put", "n.key", "x"],
            ["why"],
            ["status"],
            ["members"],
            ["describe", "-q", "n.jobs"],
            ["queues"],
        ):
            status, _, err = run(*words, RAFTNET_URL=url)
            self.assertEqual((status, err), (0, ""), words)
        for words in (["stats"], ["enqueue", "x"], ["token", "list"], ["log"], ["snapshot"]):
            self.assert_one_line(run(*words, RAFTNET_URL=url), 1, "token")
        refused = run("enqueue", "x", RAFTNET_URL=url)
        self.assert_one_line(refused, 1, "the name default is outside", "starts with n.,")
        self.enterContext(mock.patch("raftnet.cli.editing.completion.LIMIT_S", WAIT_S))
        for line, found in (
            ("size -q ", "n.jobs \n"),
            (f"kv get -s {url} ", "n.key \n"),
            ("size -s $RAFTNET_URL -q n", "n.jobs \n"),
            ("size --secret none -q ", ""),
            (f"--secret {self.secret} token revoke narr", "narrow \n"),
        ):
            self.assertEqual(
                run(
                    "completion", "bash", "--complete", "1", "", f"raftnet {line}", RAFTNET_URL=url
                ),
                (0, found, ""),
                line,
            )

    def test_a_revoked_call_is_not_advised_to_resume(self):
        waiting = self.start("dequeue", "-q", "unsure", "--wait", "1h", url=self.create("unsure"))
        with Client(self.node, secret=self.secret) as root:
            wait_until(lambda: root.queue("unsure").describe().waiting, WAIT_S, "it waits")
            root.revoke_token("unsure")
        out, err = waiting.communicate(timeout=WAIT_S)
        self.assert_one_line(
            (waiting.returncode, out.decode(), err.decode()),
            4,
            "was revoked",
            "may execute the request a second time",
        )

    def test_a_revocation_ends_commands_that_wait(self):
        url = self.create("brief", "--prefix", "b.")
        (self.folder / "jobs.py").write_text("def do(message):\n    open('done', 'w').close()\n")
        for queue in ("b.follow", "b.work"):
            self.as_root("enqueue", "-q", queue, "x")
        self.as_root("kv", "put", "b.key", "x")
        lines = self.start("enqueue", "-q", "b.lines", "-", url=url)
        lines.stdin.write(b"x\n")
        lines.stdin.flush()
        follow = self.start("dequeue", "--follow", "-q", "b.follow", url=url)
        watch = self.start("watch", "key", "b.key", url=url)
        work = self.start(
            "work", "jobs:do", "-q", "b.work", "--processes", "1", url=url, cwd=self.folder
        )
        for process in (lines, follow, watch):
            self.assertTrue(process.stdout.readline())
        wait_until((self.folder / "done").exists, WAIT_S, "the worker has run")
        self.as_root("token", "revoke", "brief")
        for process, statuses in ((lines, (1, 4)), (follow, (1, 4)), (watch, (1,)), (work, (1, 4))):
            _, err = process.communicate(b"y\n" if process is lines else None, WAIT_S)
            with self.subTest(process.args[2], err=err):
                self.assertIn(process.returncode, statuses)
                if process is work:  # the lines before are its log
                    self.assertIn(b"revoked", err.splitlines()[-1])
                    self.assertNotIn(b"retrying", err)
                else:
                    self.assertEqual(err.count(b"revoked"), 1)
                self.assertNotIn(b"Traceback", err)
                self.assertNotIn(mac_of(url).encode(), err)


class RefusalTest(Case):
    def test_each_mistake_gets_one_line_without_the_token(self):
        url, revoked = self.create("good"), self.create("revoked")
        self.as_root("token", "revoke", "revoked")
        with mock.patch("time.time", return_value=1.0):
            expired = self.create("expired", "--expires", "1s")
        credential = read_url(url)[1]
        token, cut = credential.token, self.folder / "cut"
        cut.write_bytes(Path(self.secret).read_bytes()[:-60])
        node, plain = self.node, self.plain.addresses[0]
        for options, status, advice in (
            ([node], 1, "RAFTNET_URL"),
            ([revoked], 1, "token"),
            ([expired], 1, "expired"),
            ([url.replace(token, token[:-1] + "01"[token[-1] == "0"])], 1, "token"),
            ([url.replace(token, token[:-1])], 2, "copy the whole URL"),
            ([url[:-1]], 2, "copy the whole URL"),
            ([url[:60]], 2, "copy the whole URL"),
            ([url.replace(credential.pin, "0" * 32)], 1, "different secret"),
            ([node, "--secret", secret_file("2")], 1, "different secret"),
            ([plain, "--secret", self.secret], 1, "no secret"),
            ([url.replace(node, plain)], 1, "no secret"),
            ([node, "--secret", str(self.folder / "none")], 1, "secret new"),
            ([node, "--secret", str(cut)], 1, "copy it again"),
        ):
            address = plain if plain in options[0] else node
            for words in (
                ["size"],
                ["enqueue", "x"],
                ["why"],
                ["status", "--json"],
                ["members"],
                ["watch", "key", "k"],
                ["backup", str(self.folder / "backup")],
                *([["pipe", address]] if options != [node] else []),
            ):
                with self.subTest(options=options, words=words):
                    done = run("-s", *options, *words)
                    self.assert_one_line(done, status, advice)
                    for each in (url, revoked, expired):
                        self.assertNotIn(mac_of(each), done[2])
        self.assert_one_line(run("size", RAFTNET_URL=url[:-1]), 2, "RAFTNET_URL")

    def test_a_misplaced_url_or_token_is_not_repeated(self):
        url = self.create("misplaced")
        for word in (url, read_url(url)[1].token, url.removeprefix("raftnet://")):
            for words in (
                [word],
                ["size", word],
                ["status", word],
                ["size", "--local", word],
                ["size", "--secret", word],
                ["size", f"--url={word}"],
                ["help", word],
                ["size", "--timeout", word],
                ["token", "revoke", word],
                ["kv", word],
                ["size", "-s", word, "-s", self.node],
                ["execute", word],
                ["pipe", word],
                ["size", "-s", f"{self.node},{word}"],
                ["zatt", "import", word],
                ["members", "--set", word],
                ["work", word],
                [f"size({word})"],
                ["--help"],
                ["size", "--help"],
            ):
                with self.subTest(words):
                    _, out, err = run(*words, RAFTNET_URL=url)
                    self.assertTrue(out + err)
                    self.assertNotIn(mac_of(url), out + err)

    def test_the_advised_command_names_the_url_without_showing_it(self):
        url = self.create("advised", "--role", "read")
        queue = "orders.00" + "a" * 30  # looks like a token
        for environment, shown in (({}, "SAME-URL"), ({"MINE": url}, '"$MINE"')):
            for typed, advised in (
                (["-s", url], f"-s {shown}"),
                ([f"--servers={url}"], f"--servers={shown}"),
            ):
                err = run(*typed, "dequeue", "--follow", "-q", queue, **environment)[2]
                self.assertIn(f"mqclient.py {advised} dequeue --follow -q {queue}", err)


class PromptTest(Case):
    def test_a_line_with_the_secret_has_more_rights_than_the_prompt(self):
        url = self.create("prompt", "--role", "read")
        out, err = io.BytesIO(), io.StringIO()
        with Client(url) as client, contextlib.redirect_stderr(err):
            options = parsers.build_parser().parse_args([])
            prompt = shell.Prompt(client, options, Output(out, err), stdout=err)
            for line in (
                f"token url prompt --secret {self.secret}",
                "token list",
                f"size {url}",
                f"--secret {self.secret} token url prompt",
                "size --secret none",
                url,
            ):
                prompt.onecmd(line)
        self.assertEqual(out.getvalue().decode(), f"{url}\n" * 2)
        self.assertEqual(err.getvalue().count("\n"), 4, err.getvalue())
        self.assertNotIn(mac_of(url), err.getvalue())

    @unittest.skipIf(shell.readline is None, "this Python has no readline")
    def test_the_greeting_has_the_refusal_and_the_history_no_token(self):
        url = format_url([self.node], secret().credential("typed", 1 << 32))
        program = (
            "import sys; from raftnet.cli import commandline, shell; "
            f"shell.HELLO_S = {WAIT_S}; commandline.main(sys.argv[1:])"
        )
        with Typed(
            [sys.executable, "-c", program, "-s", self.node],
            cwd=ROOT,
            env=os.environ | {"HOME": str(self.folder)},
        ) as typed:
            typed.wait_for("(?s)requires a token.*> ")
            typed.type(f"size -s {url}\nexit\n")
            typed.process.wait(WAIT_S)
        history = (self.folder / ".mqclient_history").read_text()
        self.assertIn(f"raftnet://***@{self.node}", history)
        self.assertNotIn(mac_of(url), history)


class PipeTest(Case):
    SIZE = encode_frame(Kind.READ, 7, requests.encode_read(False, commands.encode_size(b"p")))

    def test_frames_pass_without_the_auth_reply(self):
        for node, url in ((self.node, self.create("piped")), (self.plain.addresses[0], "")):
            process = self.start("pipe", node, url=url)
            out, err = process.communicate(greeting.FRAME + self.SIZE, WAIT_S)
            self.assertEqual((process.returncode, err), (0, b""))
            self.assertEqual(
                [kind for kind, _, _ in FrameReader().feed(out)],
                [Kind.HELLO_REPLY, Kind.READ_REPLY],
            )

    def test_large_frames_pass_through_tls(self):
        with Client(self.cluster.endpoint) as client:
            client.kv_put("large", bytes(1 << 20))
        get = requests.encode_read(False, kvcommands.encode_kv_get(b"large"))
        frames = [
            encode_frame(Kind.READ, 1, get),
            encode_frame(Kind.STATISTICS, 2, bytes(1 << 20)),
        ] * 4  # the excess is ignored
        process = self.start("pipe", self.node, "--secret", self.secret, url="")
        out, err = process.communicate(b"".join(frames), WAIT_S)
        self.assertEqual((process.returncode, err), (0, b""))
        self.assertEqual(
            sorted(kind for kind, _, _ in FrameReader().feed(out)),
            sorted([Kind.READ_REPLY, Kind.STATISTICS_REPLY] * 4),
        )

    def test_large_input_and_output_do_not_block_each_other(self):
        data = bytes(range(256)) * 65_536
        (self.folder / "in").write_bytes(data)
        with (
            socket.create_server(("127.0.0.1", 0)) as server,
            open(self.folder / "in") as given,
            open(self.folder / "out", "w") as taken,
        ):
            server.settimeout(WAIT_S)
            process = self.start(
                "pipe", f"127.0.0.1:{server.getsockname()[1]}", url="", stdin=given, stdout=taken
            )
            with server.accept()[0] as peer:
                peer.settimeout(WAIT_S)
                peer.sendall(data)  # all of it, before anything is read
                self.assertTrue(peer.makefile("rb").read() == data)
            self.assertEqual(process.wait(WAIT_S), 0)
        self.assertTrue((self.folder / "out").read_bytes() == data)

    def test_ctrl_c_and_a_closed_stdout_end_it_quietly(self):
        url = self.create("ended")
        for status in (130, 141):
            process = self.start("pipe", self.node, url=url, bufsize=0)
            process.stdin.write(self.SIZE)
            self.assertTrue(process.stdout.read(1))
            if status == 130:
                process.send_signal(signal.SIGINT)
            else:
                process.stdout.close()
                process.stdin.write(self.SIZE)
            self.assertEqual((process.wait(WAIT_S), process.stderr.read()), (status, b""))


if __name__ == "__main__":
    unittest.main()
