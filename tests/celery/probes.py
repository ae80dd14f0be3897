"""Pings the worker of shop.py COUNT times, each time from a new process, as a health check does.

    python -m tests.celery.probes COUNT

The fork server preloads their modules, which saves the time for imports.
"""

import multiprocessing
import sys

from tests.celery.project import LIMIT_S
from tests.celery.shop import app

PRELOADED = ["tests.celery.project", "tests.celery.shop", "celery.app.amqp", "celery.app.control"]


def ping():
    assert app.control.ping(timeout=LIMIT_S, limit=1)


def main():
    multiprocessing.set_forkserver_preload(PRELOADED)
    for _ in range(int(sys.argv[1])):
        probe = multiprocessing.Process(target=ping)
        probe.start()
        probe.join()
        assert probe.exitcode == 0


if __name__ == "__main__":
    main()
