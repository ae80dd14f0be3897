"""Generated workflows, compared with the same code in an ordinary process.

programs.py draws a workflow from a seed, and interpreter.py executes it. reference.py runs it once,
without raftnet. simulation.py runs it on the nodes' state machine with faults, and onnodes.py runs
it in the crash test. verdict.py compares the outcomes.

Long test: `python3 -m tests.tasks.generated.long_seeds`.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
