"""Copies of a process that run no fork handler: the workers of uWSGI, and restored images.

Each test runs a program in which raftnet cannot register such a handler. tests/environments/hosts
uses the real servers.
"""

import os
import subprocess
import sys
import textwrap
import unittest

from raftnet.client import Client
from tools.processes import ROOT, LocalCluster

PRELUDE = '''
import asyncio, gc, os, socket, sys, time, traceback, warnings
os.register_at_fork = lambda **handlers: None
warnings.simplefilter("ignore")
from raftnet import App, AsyncClient, Client

servers, name = sys.argv[1:]
client = Client(servers)
queue = client.queue(name)

def in_child(work):
    """Print what `work` returns in a forked child."""
    if pid := os.fork():
        os.waitpid(pid, 0)
        return
    try:
        print(work(), flush=True)
    except BaseException:
        traceback.print_exc()
    os._exit(0)

def connections():
    return [each for each in gc.get_objects() if isinstance(each, socket.socket)
            and each.family == socket.AF_INET and each.fileno() >= 0]

def in_restored_image(work):
    """Print what `work` returns in a copy that has this process id, but is half a minute late,
    and whose connections are dead."""
    pid = os.getpid()
    wall_clock = time.time

    def restore():
        os.getpid = lambda: pid
        time.time = lambda: wall_clock() + 30
        for connection in connections():
            dead, other_end = socket.socketpair()
            other_end.close()
            dead.setblocking(False)
            os.dup2(dead.fileno(), connection.fileno())
        return work()

    in_child(restore)
'''


@unittest.skipUnless(hasattr(os, "fork"), "this system has no fork")
class CopiesCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(1)).start()
        cls.client = cls.enterClassContext(Client(cls.cluster.addresses))

    def printed_by(self, program):
        ended = subprocess.run(
            [
                sys.executable,
                "-c",
                PRELUDE + textwrap.dedent(program),
                self.cluster.addresses[0],
                self.id(),
            ],
            cwd=ROOT,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        self.assertEqual((ended.returncode, ended.stderr), (0, ""))
        return ended.stdout.split()

    def stored(self):
        return [message.text for message in self.client.queue(self.id()).dequeue_many(100)]


class ForkWithoutHandlersTest(CopiesCase):
    def test_every_confirmed_message_is_stored(self):
        self.printed_by("""
            def send(text):
                queue.enqueue(text)
                queue.enqueue_many([text.upper()])

            send("a")
            in_child(lambda: send("b"))
            in_child(lambda: send("c"))
            in_child(client.close)
            send("d")
            """)
        self.assertEqual(self.stored(), list("aAbBcCdD"))

    def test_the_asyncio_client(self):
        self.printed_by("""
            run = asyncio.new_event_loop().run_until_complete       # the parent's stays open
            queue = AsyncClient(servers).queue(name)
            run(queue.enqueue("a"))
            in_child(lambda: asyncio.run(queue.enqueue("b")))
            in_child(lambda: asyncio.run(queue.enqueue("c")))
            run(queue.enqueue("d"))
            """)
        self.assertEqual(self.stored(), list("abcd"))

    def test_tasks(self):
        self.printed_by("""
            task = App(name, servers).task(name="print")(lambda: None)
            task.enqueue()
            for _ in range(2):
                in_child(task.enqueue)
            """)
        self.assertEqual(len(self.stored()), 3)

    def test_locks_exclude(self):
        self.assertEqual(
            self.printed_by("""
            client.kv_put(name, "used at import")
            for _ in range(2):
                in_child(client.lock(name + "/lock", ttl_s=600, wait_s=0).acquire)
            """),
            ["True", "False"],
        )

    def test_a_child_neither_holds_nor_releases_its_parents_lock(self):
        self.assertEqual(
            self.printed_by("""
            with client.lock(name, ttl_s=600) as lock:
                in_child(lambda: lock.held)
                in_child(lock.release)
                print(lock.held, client.kv_get(name) is not None)
            """),
            ["False", "None", "True", "True"],
        )

    def test_a_child_closes_the_inherited_connections_at_its_first_call(self):
        self.assertEqual(
            self.printed_by("""
            def is_open_after_a_call():
                queue.size()
                return inherited.fileno() >= 0

            queue.size()
            (inherited,) = connections()
            in_child(is_open_after_a_call)
            """),
            ["False"],
        )


class RestoredImageTest(CopiesCase):
    def test_every_confirmed_message_is_stored(self):
        self.printed_by("""
            def send(text):
                queue.size()
                queue.enqueue(text)
                queue.enqueue_many([text.upper()])

            send("a")
            for text in "bcd":
                in_restored_image(lambda: send(text))
            """)
        self.assertEqual(self.stored(), list("aAbBcCdD"))

    def test_a_stream_that_was_open_in_the_image(self):
        self.printed_by("""
            texts = ["a", None]
            stream = queue.enqueue_stream(iter(texts))
            next(stream)

            def continue_with(text):
                texts.append(text)
                return list(stream)

            for text in "bc":
                in_restored_image(lambda: continue_with(text))
            """)
        self.assertEqual(self.stored(), list("abc"))

    def test_a_lock_that_has_expired_meanwhile_is_not_held(self):
        self.assertEqual(
            self.printed_by("""
            with client.lock(name, ttl_s=25) as short, client.lock(name + "2", ttl_s=600) as long:
                in_restored_image(lambda: short.held)
                in_restored_image(lambda: long.held)
            """),
            ["False", "True"],
        )


if __name__ == "__main__":
    unittest.main()
