"""A pool serves a function whose annotations Python cannot evaluate."""

from tests.workers.pools import LIMIT_S, ProgramCase

MAILING = """
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from raftnet import LeasedMessage

def mail(message: LeasedMessage) -> None:
    print("mail to", message.text)
"""


class NamesUnderTypeChecking(ProgramCase):
    def test_the_function_of_a_pool(self):
        (self.folder / "mailing.py").write_text(MAILING)
        self.queue.enqueue("ada")
        words = ["work", "mailing:mail", "-q", "jobs", "--burst", "--processes", "1"]
        output, errors = self.program("-m", "raftnet", *words).communicate(timeout=LIMIT_S)
        self.assertEqual(output, "mail to ada\n", errors)
