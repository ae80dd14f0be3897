"""`lock` as a process, against a real node. long_lock_loops.py has the cases with an expiry."""

import json
import os
import shlex
import signal
import socket
import subprocess
import sys
import unittest
from unittest import mock

from raftnet.childprocess import python_command
from raftnet.cli import parsers
from raftnet.cli.commands import completion
from raftnet.cli.supervision import processtree, watchdog
from raftnet.client import Client
from raftnet.client.core.clocks import clock
from tests.cli.commandlines import CommandLineCase
from tests.cli.terminals import Typed
from tests.support import forks
from tests.support.secretfiles import secret_file
from tests.thorough import only_thorough
from tools.processes import HOST, ROOT, LocalCluster, free_ports, wait_until

LIMIT_S = 60
MQCLIENT = os.path.join(ROOT, "mqclient.py")
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
# Every process in these keeps stdout open, so the end of the output shows that all have ended.
NESTED = "(sleep 600 &); sh -c 'echo $PPID; exec sleep 600'; echo next"
STUBBORN = "trap 'echo term' TERM; (trap '' TERM; echo started; sleep 600) & while :; do wait; done"

setUpModule = forks.instead_of_starts


class Arguments(CommandLineCase):
    def test_a_missing_part_gets_one_line_with_an_example(self):
        for line in ("", "a", "a --", "-- ls", "a ls -l", "a curl -s url", "a -- ''"):
            with self.subTest(line):
                status, out, err = self.run_words("lock", *shlex.split(line))
                self.assertEqual((status, out), (2, ""))
                self.assertRegex(err, r"\A[^\n]* lock backup -- ./backup.sh --full\n\Z")

    def test_invalid_values(self):
        for line, text in (
            ("a b", "unrecognized arguments: b"),
            ("''", "must not be empty"),
            ("a --ttl 0", "greater than 0"),
            ("a --wait soon", "'soon'"),
        ):
            with self.subTest(line):
                status, _, err = self.run_words("lock", *shlex.split(line), "--", "true")
                self.assertEqual(status, 2)
                self.assertIn(text, err)

    def test_help(self):
        self.assertIn("lock [OPTION...] NAME -- COMMAND...", self.run_words("help", "lock")[1])
        self.assertEqual(self.run_words("lock", "a", "-h")[0], 0)

    def test_typos_of_log_still_suggest_log(self):
        for word in ("lo", "lg", "lgo", "logg", "logs", "lof", "loh", "olg"):
            self.assertIn("did you mean log?", self.run_words(word)[2], word)

    def test_not_at_the_prompt(self):
        self.assertIn("run it from your shell", self.run_in_process("lock a -- true")[1])

    def test_completion(self):
        for line, found in (
            ("loc", ["lock "]),
            ("lock a --w", ["--wait "]),
            ("lock a -- --w", []),
            (f"lock a -- {MQCLIENT[:-2]}", [f"{MQCLIENT} "]),
        ):
            self.assertEqual(
                completion.answer(1, "", f"raftnet {line}", parsers.build_parser), found
            )


@unittest.skipUnless(sys.platform == "linux", "other systems do not find orphans")
class Running(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        (cls.server,) = cls.enterClassContext(LocalCluster(1)).start().addresses
        cls.client = cls.enterClassContext(Client(cls.server))

    def setUp(self):
        self.name = self.id().rpartition(".")[2]

    def line(self, *command, options=()):
        return [
            MQCLIENT,
            "-s",
            self.server,
            "lock",
            self.name,
            "--ttl",
            "1h",
            *options,
            "--",
            *command,
        ]

    def start(self, line, **options):
        process = self.enterContext(subprocess.Popen([sys.executable, *line], **PIPES, **options))
        self.addCleanup(process.kill)
        return process

    def finish(self, process, given=b""):
        out, err = process.communicate(given, LIMIT_S)
        return process.returncode, out, err

    def script(self, text, **options):
        """Start a shell script under the lock, and return the process and its first line."""
        process = self.start(self.line("sh", "-c", text), bufsize=0, **options)
        return process, process.stdout.readline()

    def test_the_command_gets_its_arguments_and_files_untouched(self):
        words = [
            "-s",
            "a",
            "-s",
            "b",
            "-h",
            "--json",
            "--",
            "",
            "\udcff",
            "–q",
            "$HOME",
            "enqueue",
            "--ttl",
            "1",
            "s",
            "--resume",
            "a" * 32,
            ":1:" + "b" * 16,
            'queue("x")',
            "->",
        ]
        reads, writes = os.pipe()
        os.write(writes, b"extra")
        os.close(writes)
        script = f'printf "%s|" "$@"; cat - /dev/fd/{reads}; echo oops >&2; exit 7'
        process = self.start(
            self.line("sh", "-c", script, "sh", *words, options=["--json"]), pass_fds=[reads]
        )
        os.close(reads)
        self.assertEqual(
            self.finish(process, b"input"),
            (7, os.fsencode("|".join([*words, "inputextra"])), b"oops\n"),
        )
        self.assertIsNone(self.client.kv_get(self.name))

    def test_the_command_gets_the_original_environment(self):
        for locale in ({}, {"LC_CTYPE": "C"}, {"LC_CTYPE": "C.UTF-8"}):
            with self.subTest(locale), forks.none():
                given = (
                    {"PATH": os.defpath, "ODD": "\udcff=\n"}
                    | locale
                    | {
                        name: value
                        for name, value in os.environ.items()
                        if name.startswith("PYTHON")
                    }
                )
                _, out, _ = self.finish(self.start(self.line("env", "-0"), env=given))
                found = dict(each.split("=", 1) for each in os.fsdecode(out).split("\0")[:-1])
                del found["RAFTNET_LOCK_NUMBER"]
                self.assertEqual(found, given)

    def test_without_proc_only_a_locale_that_python_has_set_is_removed(self):
        locale = {"LC_CTYPE": "UTF-8"}
        for utf8_mode, given, expected in (
            (1, locale, {}),
            (0, locale, locale),
            (1, locale | {"PYTHONUTF8": "1"}, None),
        ):
            with (
                mock.patch.dict(os.environ, given, clear=True),
                mock.patch.object(watchdog, "open", side_effect=FileNotFoundError, create=True),
                mock.patch.object(watchdog, "sys", version_info=(3, 14)) as system,
            ):
                system.flags.utf8_mode = utf8_mode
                self.assertEqual(
                    watchdog.original_environment(), given if expected is None else expected
                )

    def test_exit_statuses(self):
        for command, status, text in (
            (["sh", "-c", "kill -KILL $$"], 137, rb""),
            (["./missing"], 127, rb".*'./missing': No such file.*\n"),
            ([ROOT], 126, rb".*Permission denied\n"),
        ):
            with self.subTest(status):
                found, out, err = self.finish(self.start(self.line(*command)))
                self.assertEqual((found, out), (status, b""))
                self.assertRegex(err, rb"\A" + text + rb"\Z")
                self.assertIsNone(self.client.kv_get(self.name))

    def test_it_shares_the_lock_with_the_library(self):
        with self.client.lock(self.name, "1h") as lock:
            waiting = self.start(self.line("printenv", "RAFTNET_LOCK_NUMBER"))
            once = self.start(self.line("echo", "ran", options=["--wait", "0"]))
            self.assertEqual(self.finish(once), (3, b"", b""))
        status, out, _ = self.finish(waiting)
        self.assertEqual(status, 0)
        self.assertGreater(int(out), lock.number)

    def test_a_deleted_key_stops_all_processes(self):
        process, _ = self.script(NESTED)
        self.client.kv_delete(self.name)
        status, out, err = self.finish(process)
        self.assertEqual((status, out), (1, b""))
        self.assertRegex(err, rb"\A[^\n]*lost the lock [^\n]*deleted[^\n]*\n\Z")

    def test_signals_reach_the_command_which_keeps_the_lock(self):
        process, _ = self.script(
            'for s in TERM INT HUP; do trap "echo $s" $s; done; '
            "exec 3<&0; (trap '' TERM INT HUP; echo; read x <&3) & "
            "until wait; do :; done; exit 5"
        )
        for name in ("TERM", "INT", "HUP"):
            process.send_signal(getattr(signal, f"SIG{name}"))
            self.assertEqual(process.stdout.readline().decode(), f"{name}\n")
            self.assertIsNotNone(self.client.kv_get(self.name))
        self.assertEqual(self.finish(process, b"\n"), (5, b"", b""))

    def test_the_lock_is_kept_for_the_children_of_a_terminated_shell(self):
        process, shell = self.script("""sh -c 'trap "" TERM; echo $PPID; read x; echo end'; true""")
        process.terminate()
        wait_until(lambda: not os.path.exists(f"/proc/{int(shell)}"), LIMIT_S, "the shell's end")
        with self.assertRaises(subprocess.TimeoutExpired):
            process.wait(0.1)
        self.assertIsNotNone(self.client.kv_get(self.name))
        self.assertEqual(self.finish(process, b"\n"), (143, b"end\n", b""))

    def test_a_daemon_outlives_a_command_that_ends_normally(self):
        process, _ = self.script("exec 3<&0; (read x <&3; echo alive) & echo")
        self.assertEqual(process.wait(LIMIT_S), 0)
        self.assertEqual(self.finish(process, b"\n"), (0, b"alive\n", b""))

    def test_killing_it_stops_all_processes(self):
        process, _ = self.script(NESTED)
        process.kill()
        self.assertEqual(self.finish(process), (-signal.SIGKILL, b"", b""))

    def test_killing_the_watchdog_stops_all_processes(self):
        process, pid = self.script("sleep 600 & echo $PPID; wait")
        os.kill(int(pid), signal.SIGKILL)
        status, _, err = self.finish(process)
        self.assertEqual(status, 1)
        self.assertIn(b"watchdog", err)

    def test_the_terminal_belongs_to_the_command(self):
        program = (
            "import signal; signal.pthread_sigmask(signal.SIG_BLOCK, {2, 15}); "
            "print('got', open('/dev/tty').readline())\n"
            "while (got := signal.sigwaitinfo({2, 15})).si_signo == 2: print('sender', "
            "got.si_pid)"
        )
        lock = self.client.lock(self.name, "1h")
        lock.acquire()
        with Typed([sys.executable, *self.line(sys.executable, "-ISc", program)]) as terminal:
            terminal.wait_for("is held by")
            lock.release()
            terminal.type("hello\n")
            terminal.wait_for("got hello")
            terminal.type("\x03")
            terminal.wait_for("sender 0\n")
            terminal.process.terminate()  # a forwarded SIGINT would arrive before this
            self.assertEqual(terminal.process.wait(LIMIT_S), 0)
            with self.assertRaisesRegex(AssertionError, "it ended"):
                terminal.wait_for("sender")

    @only_thorough
    def test_ctrl_c_ends_the_wait(self):
        with (
            self.client.lock(self.name, "1h"),
            Typed([sys.executable, *self.line("true")]) as terminal,
        ):
            terminal.wait_for("is held by")
            terminal.type("\x03")
            self.assertEqual(terminal.process.wait(LIMIT_S), 130)

    def test_it_gives_up_if_no_node_ever_answers(self):
        line = self.line("true", options=["--timeout", "50ms"])
        line[2] = f"{HOST}:{free_ports(1)[0]}"
        status, _, err = self.finish(self.start(line))
        self.assertEqual(status, 4)
        self.assertIn(b"no node is reachable", err)

    @only_thorough
    def test_a_token_with_a_prefix(self):
        cluster = self.enterContext(LocalCluster(1, secret=secret_file())).start()
        with Client(cluster.endpoint) as root:
            environment = os.environ | {"RAFTNET_URL": root.create_token("cron", "write", "a/")}
        for name, status, text in (("a/x", 0, b""), ("b/x", 1, b"FORBIDDEN")):
            found, _, err = self.finish(
                self.start([MQCLIENT, "lock", name, "--", "true"], env=environment)
            )
            self.assertEqual(found, status, err)
            self.assertIn(text, err)

    @only_thorough
    def test_without_the_functions_that_windows_lacks(self):
        windows = os.path.join(ROOT, "tests/environments/platforms/windows.py")
        self.assertEqual(
            self.finish(self.start([windows, *self.line("sh", "-c", "exit 7")])), (7, b"", b"")
        )
        process = self.start([windows, *self.line("sh", "-c", "echo; exec sleep 600")])
        process.stdout.readline()
        self.client.kv_delete(self.name)
        self.assertEqual(self.finish(process)[0], 1)


@unittest.skipUnless(sys.platform == "linux", "other systems do not find orphans")
class Expiry(unittest.TestCase):
    """The watchdog alone. The test plays a holder whose lock has a time to live of 1,000 s."""

    def start(self, left_s):
        self.channel, theirs = map(self.enterContext, socket.socketpair())
        self.process = self.enterContext(
            subprocess.Popen(
                python_command(watchdog.__name__, str(theirs.fileno())),
                pass_fds=[theirs.fileno()],
                stdout=subprocess.PIPE,
            )
        )
        self.addCleanup(self.channel.shutdown, socket.SHUT_RDWR)
        watchdog.send(self.channel, (["sh", "-c", STUBBORN], 1000, clock() + left_s))

    def finish(self):
        with self.channel.makefile() as lines:
            outcome = [json.loads(lines.readline()) for _ in range(3)][-1]
        return self.process.stdout.read(), watchdog.Outcome(*outcome).stopped

    def test_sigterm_and_then_sigkill_come_before_the_expiry(self):
        self.start(1000)
        self.assertEqual(self.process.stdout.readline(), b"started\n")
        watchdog.send(self.channel, (watchdog.EXPIRY, clock() + 299))
        self.assertEqual(self.process.stdout.readline(), b"term\n")
        watchdog.send(self.channel, (watchdog.EXPIRY, clock() + 99))
        self.assertEqual(self.finish(), (b"", watchdog.EXPIRY))

    def test_after_a_long_pause_there_is_no_grace_time(self):
        self.start(1000)
        self.assertEqual(self.process.stdout.readline(), b"started\n")
        watchdog.send(self.channel, (watchdog.EXPIRY, clock() - 1))
        self.assertEqual(self.finish(), (b"", watchdog.EXPIRY))

    @unittest.skipUnless(os.path.exists("/bin/ps"), "needs ps")
    def test_other_systems_find_the_processes_with_ps(self):
        self.start(1000)
        self.process.stdout.readline()
        with mock.patch.object(processtree, "IS_LINUX", False):
            members = processtree.ProcessTree(self.process.pid).members()
        watchdog.send(self.channel, (watchdog.EXPIRY, 0))
        self.assertEqual(members[0], self.process.pid)
        self.assertIn(len(members), (3, 4))  # sleep may not have started, or replace its shell

    def test_a_command_is_not_started_too_late(self):
        self.start(200)
        self.assertEqual(self.finish(), (b"", watchdog.EXPIRY))
