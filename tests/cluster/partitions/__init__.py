"""Real nodes on emulated hosts under load (root; else skipped by name).

A leader that is isolated, in a minority, deaf, mute; bridge, star, flapping, slow, narrow and lossy
links. With each: nothing lost or doubled, no stale read, no two leaders, no election without need,
time limits kept and outcomes told truthfully, all equal after the heal.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
