"""Node options for tests that need one leader throughout, and do not test elections."""

import os

from tests.support import timelimits

# The election timeout is 2 to 4 s, so a busy machine causes no election. `.ci/measure` judges the
# default timeouts.
STEADY_LEADER = () if timelimits.VARIABLE in os.environ else ("--heartbeat", "400ms")
