"""Every public call of the library with plausible wrong arguments.

calls.py finds the calls and their parameters, examples.py has a valid value for each parameter, and
mistakes.py the wrong values and what they may mean. scene.py makes a call and reports its effect.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
