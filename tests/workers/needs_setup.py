"""A job's module that cannot be imported before a setup function has run, like Django's models."""

import multiprocessing
import subprocess
from typing import TYPE_CHECKING

from tests.workers import jobs

if TYPE_CHECKING:
    from raftnet import LeasedMessage

if multiprocessing.current_process().name == "raftnet worker":
    if not jobs.setups:
        raise RuntimeError("the framework is not ready")
    with subprocess.Popen(["sleep", "600"]) as program:
        program.terminate()


def job(message: LeasedMessage) -> None:
    jobs.report(message, [jobs.setups, program.returncode])
