"""A job's module that cannot be imported before a setup function has run, like Django's models."""

import subprocess
import sys

from tests.workers import jobs

if "raftnet.client.workers.worker" in sys.modules:
    if not jobs.setups:
        raise RuntimeError("the framework is not ready")
    with subprocess.Popen(["sleep", "600"]) as program:
        program.terminate()


def job(message):
    jobs.report(message, [jobs.setups, program.returncode])
