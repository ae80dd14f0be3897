"""The first conversation of protocol.md, held with a new cluster exactly as it is printed.

What differs are the ports, and with the leader's address the refusal that names it.
"""

import os
import re
import subprocess
import sys
import tempfile
import unittest

from raftnet.wire import requests
from raftnet.wire.frames import Kind, encode_frame
from tests.support import bytecode, forks
from tests.wire.document import ROOT
from tools.processes import LocalCluster

setUpModule = forks.instead_of_starts

LEADER, FOLLOWER = "127.0.0.1:5001", "127.0.0.1:5002"  # as they are printed
LIMIT_S = 120


def chapter() -> str:
    """The text of the conversation."""
    text = (ROOT / "protocol.md").read_text(encoding="utf-8")
    return text.split("\n## A first conversation\n")[1].split("\n## ")[0]


def blocks(text: str, language: str) -> list[str]:
    """Those of that language."""
    found = re.findall(r"^```(\w*)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    return [block for name, block in found if name == language]


def data_of(block: str) -> bytes:
    """The bytes of a block of hex, without its notes."""
    return bytes.fromhex("".join(line.partition(";")[0] for line in block.splitlines()))


class Conversation(unittest.TestCase):
    """Typed in, step by step."""

    def setUp(self):
        self.cluster = LocalCluster(3)
        self.addCleanup(self.cluster.close)
        self.cluster.start()
        leader = self.cluster.leader().address
        follower = next(each for each in self.cluster.addresses if each != leader)
        self.here = {LEADER: leader, FOLLOWER: follower}
        self.folder = tempfile.mkdtemp(dir=self.cluster.directory)
        for name in ("raftnet", "tools"):
            os.symlink(ROOT / name, os.path.join(self.folder, name))
        bytecode.share(self.folder, ROOT)
        os.symlink(sys.executable, os.path.join(self.folder, "python3"))

    def type_in(self, command: str, text: str = "") -> str:
        """What a shell shows, with the ports of this cluster."""
        for printed, ours in self.here.items():
            command = command.replace(printed.partition(":")[2], ours.partition(":")[2])
        done = subprocess.run(
            ["sh", "-c", command],
            cwd=self.folder,
            input=text,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
            env=os.environ
            | {
                "RAFTNET_SERVERS": ",".join(self.cluster.addresses),
                "PATH": self.folder + os.pathsep + os.environ["PATH"],
            },
        )
        self.assertEqual((done.returncode, done.stderr), (0, ""), command)
        return done.stdout

    def test_as_it_is_printed(self):
        text = chapter()
        (program,) = blocks(text, "python")
        with open(os.path.join(self.folder, "ask.py"), "w", encoding="utf-8") as file:
            file.write(program)
        enqueue, enqueued, dequeue, refused, dequeued = blocks(text, "hex")
        (in_words,) = blocks(text, "")
        to_leader, to_follower = (
            f"python3 ask.py {address.partition(':')[2]}" for address in (LEADER, FOLLOWER)
        )
        self.assertIn(f"`{to_leader}`", text)
        self.assertIn(f"`{to_follower}`", text)

        self.assertEqual(self.type_in(to_leader, enqueue), data_of(enqueued).hex() + "\n")
        command, _, shown = in_words.removeprefix("$ ").partition("\n0 ")
        self.assertEqual(self.type_in(command), "0 " + shown)
        self.assertEqual(self.type_in(to_follower, dequeue), self.refusal(refused).hex() + "\n")
        for _ in range(2):  # steps 3 and 4
            self.assertEqual(self.type_in(to_leader, dequeue), data_of(dequeued).hex() + "\n")
        ((size, left),) = re.findall(r"`(raftnet size[^`]*)`\s+prints\s+(\d+)\.", text)
        self.assertEqual(self.type_in(f"python3 -m {size}"), f"{left}\n")

    def refusal(self, block: str) -> bytes:
        """The printed one, with the address of this cluster's leader."""
        frame = data_of(block)
        code, leader, text = requests.decode_error(frame[16:])
        self.assertEqual(leader, LEADER)
        ours = self.here[LEADER]
        return encode_frame(
            Kind.ERROR,
            int.from_bytes(frame[12:16], "big"),
            requests.encode_error(code, text.replace(LEADER, ours), ours),
        )


if __name__ == "__main__":
    unittest.main()
