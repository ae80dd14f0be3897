"""A count of forks, by which an object can tell that it was made in a parent process."""

import os

FORKED = ("this operation started before the fork and belongs to the parent process: start it "
          "again in this process")

count = 0


def _count_fork() -> None:
    global count
    count += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)
