"""Real nodes under load: kill -9 and SIGSTOP of the leader, SIGSTOP of a follower. What a woken
leader reads is judged against what was acknowledged.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
