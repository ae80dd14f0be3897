"""A short command loads its modules at their first use, and any other command before it begins.
Each test needs a new Python, because this one has loaded nearly everything."""

import ast
import shlex
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from raftnet.cli import commandline, shortcommands
from tests.cli.commandlines import ROOT, CommandLineCase
from tests.thorough import only_thorough
from tools.processes import LocalCluster, own_environment

needs_lazy_imports = unittest.skipIf(sys.version_info < (3, 15), "needs Python 3.15")

# A few more than the commands load. To find a new one, run them with `python3 -X importtime`.
OWN_MODULES_MAX = {"enqueue x": 110, "status": 105}
ALL_MODULES_MAX = 205

# Each command line, its exit status, and a part of its output. They run in this order.
SESSION = [
    ("configure -q default --dead-letter dead", 0, "dead"),
    ("enqueue --keep 1h a b c d e", 0, "5\n"),
    ("peek", 0, "a\n"),
    ("dequeue --lease 1h -n 3", 0, "3:3\tc\n"),
    ("leases", 0, "3:3"),
    ("extend --lease 2h 1:1", 0, "1:1 extended"),
    ("send 1 paid 20", 0, ""),
    ("ack 1:1 --result 42", 0, "1:1 acknowledged"),
    ("result 1", 0, "42"),
    ("nack --delay 1h 2:2", 0, "2:2 returned"),
    ("promote 2", 0, "2"),
    ("reject 3:3", 0, "3:3 dead-lettered"),
    ("cancel 4", 0, "cancelled"),
    ("size", 0, "2"),
    ("queues", 0, "default"),
    ("describe --json", 0, '"dead"'),
    ("inspect", 0, "nacked"),
    ("pause -q default", 0, ""),
    ("unpause -q default", 0, ""),
    ("tasks", 3, ""),
    ("groups", 3, ""),
    ("subscribe -q default news", 0, ""),
    ("subscriptions", 0, "news"),
    ("unsubscribe -q default news", 0, ""),
    ("schedule nightly x --cron '0 3 1 1 *'", 0, ""),
    ("schedules", 0, "nightly"),
    ("unschedule nightly", 0, ""),
    ("delete -q unused", 3, ""),
    ("kv put colour blue", 0, ""),
    ("kv cas colour blue red", 0, ""),
    ("kv get colour", 0, "red"),
    ("kv list", 0, "colour"),
    ("kv delete colour", 0, ""),
    ("status", 0, "leader"),
    ("stats", 0, "default"),
    ("members", 0, "voter"),
    ("ready {address}", 0, ""),
    ("token create shop --role write", 1, "secret"),
    ("token list", 0, ""),
    ("token url shop", 1, "secret"),
    ("token revoke shop", 3, "no token"),
    ("shards where default", 0, "1"),
    ("help enqueue", 0, "--priority"),
    ("completion bash", 0, "complete"),
]
LONG_COMMANDS = [
    "",
    "work shop:app",
    "lock door -- true",
    "watch key colour",
    "backup file",
    "enqueue -",
    "kv put colour -",
    "kv delete --prefix a",
    "dequeue --fol",
    "dequeue --wait 1h",
    "result 1 --wait 1h",
    "members --set 127.0.0.1:1",
    "size --timeout 1h",
    "--timeout 50ms size",
]

RUN = """
import runpy
runpy.run_module("raftnet", run_name="__main__")
"""
REPORT_AT_EXIT = """
import atexit, sys, types

@atexit.register
def report():
    lazy = [
        name
        for name, module in sys.modules.items()
        if name.startswith("raftnet.") or name == "re"
        if types.LazyImportType in map(type, vars(module).values())
    ]
    print((list(sys.modules), lazy, sys.get_lazy_imports()), file=sys.stderr)
"""
# Runs a statement whenever Python is about to execute a module, which is called `name`.
AT_EACH_IMPORT = """
import os, signal, sys, threading, time
from importlib.machinery import SourceFileLoader

def interrupt_once(signals=[signal.SIGINT]):
    if signals:
        os.kill(os.getpid(), signals.pop())

def exec_module(loader, module, execute=SourceFileLoader.exec_module):
    name = module.__name__
    {}
    execute(loader, module)

SourceFileLoader.exec_module = exec_module
"""


def parsed(line):
    return commandline.parse(shlex.split(line.format(address="127.0.0.1:1")))[2][0]


class Choice(unittest.TestCase):
    def test_the_session_has_every_short_command(self):
        commands = [parsed(line) for line, _, _ in SESSION]
        self.assertEqual({each.command.name for each in commands}, shortcommands.NAMES)
        self.assertTrue(all(map(shortcommands.is_short, commands)))
        self.assertTrue(all(shortcommands.may_be_short(each.typed) for each in commands))

    def test_a_command_that_may_wait_is_not_short(self):
        for line in LONG_COMMANDS:
            self.assertFalse(shortcommands.is_short(parsed(line)), line)


@needs_lazy_imports
class Processes(CommandLineCase):
    def setUp(self):
        super().setUp()
        self.address = self.leader.address

    def run_line(self, line, before="", **variables):
        """Run the code `before` and then the command, without the hooks of site-packages."""
        return subprocess.run(
            [sys.executable, "-S", "-c", before + RUN, *shlex.split(line)],
            cwd=ROOT,
            env=own_environment() | {"RAFTNET_SERVERS": self.address} | variables,
            input="",
            text=True,
            capture_output=True,
            timeout=120,
            check=False,
        )

    def report_of(self, line):
        """Return the loaded modules, those with lazy names, and the mode of imports at exit."""
        done = self.run_line(line, REPORT_AT_EXIT)
        self.assertEqual(done.returncode, 0, done.stderr)
        return ast.literal_eval(done.stderr.splitlines()[-1])

    def test_each_short_command_works(self):
        self.address = self.enterContext(LocalCluster(1)).start().addresses[0]
        for line, status, expected in SESSION:
            with self.subTest(line):
                done = self.run_line(line.format(address=self.address))
                self.assertNotIn("Traceback", done.stderr)
                self.assertEqual(done.returncode, status, done.stderr)
                self.assertIn(expected, done.stdout + done.stderr)

    def test_enqueue_and_status_load_few_modules(self):
        for line, own_max in OWN_MODULES_MAX.items():
            with self.subTest(line):
                modules, _, _ = self.report_of(line)
                own = [name for name in modules if name.startswith("raftnet")]
                self.assertLessEqual(len(own), own_max, own)
                self.assertLessEqual(len(modules), ALL_MODULES_MAX, modules)

    def test_a_long_command_leaves_no_import_for_later(self):
        for line in "enqueue -", "size --timeout 1h":  # only parsing reveals the second one
            _, lazy, mode = self.report_of(line)
            self.assertEqual((lazy, mode), ([], "normal"), line)

    @only_thorough
    def test_a_long_command_does_not_begin_if_a_module_is_missing(self):
        missing = "import sys; sys.modules['raftnet.client.locks'] = None"
        done = self.run_line("size --timeout 1h", missing)
        self.assertIn("ModuleNotFoundError: import of raftnet.client.locks", done.stderr)

    def test_the_imports_of_other_packages_are_not_deferred(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        Path(folder, "hook.py").write_text("import effect", "utf-8")
        Path(folder, "effect.py").write_text("print('loaded')", "utf-8")
        hook = "import atexit; atexit.register(__import__, 'hook')"
        self.assertEqual(self.run_line("size", hook, PYTHONPATH=folder).stdout[-7:], "loaded\n")

    @only_thorough
    def test_ctrl_c_during_an_import(self):
        for module, advice in {
            "raftnet.cli.parsers": "",
            "raftnet.client.queue": "",
            "raftnet.cli.terminal.results": "--resume",  # the message has been enqueued
        }.items():
            with self.subTest(module):
                hook = f"if name == {module!r}: interrupt_once()"
                done = self.run_line("enqueue x", AT_EACH_IMPORT.format(hook))
                self.assertEqual((done.returncode, done.stdout), (130, ""))
                self.assertNotIn("Traceback", done.stderr)
                self.assertIn(advice, done.stderr)

    def test_ctrl_c_during_an_import_does_not_print_a_message_twice(self):
        self.assertEqual(self.run_words("enqueue", "x")[0], 0)
        hook = "if name == 'raftnet.client.core.resume': interrupt_once()"
        done = self.run_line("dequeue", AT_EACH_IMPORT.format(hook))
        self.assertEqual((done.returncode, done.stdout), (130, "x\n"))

    def test_threads_wait_for_a_module_that_another_thread_is_loading(self):
        hook = "if threading.current_thread().daemon: time.sleep(0.01)"
        done = self.run_line(
            f"status {self.address} {self.follower.address}", AT_EACH_IMPORT.format(hook)
        )
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assertEqual(done.stdout.count("yes"), 2)
