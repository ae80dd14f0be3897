"""The table of a node's states, which peers.md repeats."""

import os
import re
import unittest

from raftnet.node.membership.phases import TRANSITIONS, Phase
from tools.processes import ROOT


class PhasesTest(unittest.TestCase):
    def test_peers_md_has_the_same_table(self):
        with open(
            os.path.join(ROOT, "raftnet", "docs", "internals", "peers.md"), encoding="utf-8"
        ) as file:
            text = file.read().split("## Becoming a member\n")[1].split("\n### ")[0]
        rows = re.findall(r"^\| (.+?) \| (.+) \| (.+?) \|$", text, re.MULTILINE)
        found = {(state, event, to) for states, event, to in rows for state in states.split(", ")}
        self.assertEqual(
            found - {("from", "when", "to")},
            {(phase.name, event.value, to.name) for (phase, event), to in TRANSITIONS.items()},
        )
        meanings = dict(re.findall(r"^\| ([A-Z]+) \| ([^|]+) \|$", text, re.MULTILINE))
        self.assertEqual(meanings, {phase.name: phase.value for phase in Phase})

    def test_every_state_is_reached_and_none_is_final(self):
        reached = {Phase.EMPTY}
        for _ in Phase:
            reached |= {to for (phase, _), to in TRANSITIONS.items() if phase in reached}
        self.assertEqual(reached, set(Phase))
        self.assertEqual({phase for phase, _ in TRANSITIONS}, set(Phase))


if __name__ == "__main__":
    unittest.main()
