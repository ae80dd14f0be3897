"""Pings the worker of shop.py COUNT times, each time from a new process, as a health check does.

    python -m tests.celery.probes COUNT

The processes are forks, which saves the time for imports.
"""

import multiprocessing
import sys

from tests.celery.project import LIMIT_S
from tests.celery.shop import app


def ping():
    assert app.control.ping(timeout=LIMIT_S, limit=1)


def main():
    app.amqp, app.control  # noqa: B018  # loads their modules
    for _ in range(int(sys.argv[1])):
        probe = multiprocessing.get_context("fork").Process(target=ping)
        probe.start()
        probe.join()
        assert probe.exitcode == 0


if __name__ == "__main__":
    main()
