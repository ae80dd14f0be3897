"""The workers of a new Wagtail site, beside those of Celery and RQ: `.ci/measure pools`."""

import contextlib
import statistics
import subprocess
import sys

from tests.environments.platforms.long_frameworks import LIMIT_S, WORK, ProjectCase
from tests.support import timelimits
from tools.benchmarks.loads.benchusage import MIB, proportional_bytes, total_cpu_s
from tools.processes import HOST, LocalCluster, free_ports, port_is_taken, wait_until

RUNS = 3
RATE_RUNS = 25
SETTINGS = """
from project.settings.dev import *
DEBUG = False
TASKS = {"default": {"BACKEND": "raftnet.tasks.django.Backend"}}
"""
TASKS = """
from django_tasks import task
from wagtail.models import Page

def read_page():
    title = Page.objects.get(depth=2).specific.title
    with open("tally", "a") as tally:
        tally.write(".")
    return title

read_page_task = task(read_page)
"""
CELERY = """
import celery, django, os
django.setup()
from home.tasks import read_page
app = celery.Celery(broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
enqueue = app.task(read_page).delay
"""
RQ = """
import django, os, redis, rq
django.setup()
from home.tasks import read_page
queue = rq.Queue(connection=redis.from_url(os.environ["REDIS_URL"]))
enqueue = lambda: queue.enqueue(read_page)
if __name__ == "__main__":
    rq.Worker([queue]).work()
"""
RAFTNET = """
import django
django.setup()
from home.tasks import read_page_task
enqueue = read_page_task.enqueue
"""
POOL = (*WORK, "raftnet.tasks.django:app")


class WagtailPoolsTest(ProjectCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cluster = cls.enterClassContext(LocalCluster(3)).start()
        cls.python("-m", "wagtail.bin.wagtail", "start", "project", ".")
        for name, text in {
            "settings": SETTINGS,
            "home/tasks": TASKS,
            "with_celery": CELERY,
            "with_rq": RQ,
            "with_raftnet": RAFTNET,
        }.items():
            cls.write(f"{name}.py", text)
        cls.python("manage.py", "migrate")
        (port,) = free_ports(1)
        cls.enterClassContext(
            cls.running(
                "redis-server",
                "--bind",
                HOST,
                "--port",
                str(port),
                "--appendonly",
                "yes",
                "--appendfsync",
                "always",
            )
        )
        wait_until(lambda: port_is_taken(f"{HOST}:{port}"), LIMIT_S, "Redis listens")
        cls.variables |= {
            "DJANGO_SETTINGS_MODULE": "settings",
            "C_FORCE_ROOT": "1",
            "REDIS_URL": f"redis://{HOST}:{port}",
            "PYTHONDONTWRITEBYTECODE": "",
            "RAFTNET_SERVERS": ",".join(cluster.addresses),
        }

    @classmethod
    @contextlib.contextmanager
    def running(cls, *command):
        with (
            open(cls.folder / "log", "wb") as log,
            subprocess.Popen(
                command, cwd=cls.folder, env=cls.variables, stdout=log, stderr=log
            ) as process,
        ):
            try:
                yield process
            finally:
                process.terminate()

    def enqueue(self, system, count):
        self.write("tally", "")
        self.python("-c", f"from with_{system} import enqueue\nfor _ in range({count}): enqueue()")

    def until_done(self, count):
        """Return the status of the tally, which has one byte for each job."""
        wait_until(
            lambda: (self.folder / "tally").stat().st_size >= count,
            LIMIT_S,
            f"{count} jobs are done",
        )
        return (self.folder / "tally").stat()

    def usage(self, system, ready_text, *words):
        """Return the CPU time of the start, and the memory after 1,000 jobs."""
        with self.running(sys.executable, *words) as pool:
            wait_until(lambda: ready_text in (self.folder / "log").read_text(), LIMIT_S, ready_text)
            start_cpu_s = total_cpu_s([pool.pid])
            self.enqueue(system, 1000)
            self.until_done(1000)
            return {"start_cpu_s": start_cpu_s, "mib": proportional_bytes(pool.pid) / MIB}

    def rate(self, system, *words):
        self.enqueue(system, 65)
        with self.running(sys.executable, *words):
            first, last = self.until_done(5), self.until_done(65)
        return {"jobs_per_s": (last.st_size - first.st_size) / (last.st_mtime - first.st_mtime)}

    def test_eight_workers(self):
        runs = [
            {
                "default": self.usage("raftnet", "started 8", *POOL, "--processes=8"),
                "preload": self.usage("raftnet", "started 8", *POOL, "--processes=8", "--preload"),
                "celery": self.usage(
                    "celery",
                    " ready.",
                    "-m",
                    "celery",
                    "-A",
                    "with_celery",
                    "worker",
                    "-c",
                    "8",
                    "-l",
                    "info",
                ),
            }
            for _ in range(RUNS)
        ]
        print_medians(runs)
        for figure, other, limit in (
            ("mib", "default", 1 / 2),
            ("mib", "celery", 1),
            ("start_cpu_s", "default", 1 / 3),
        ):
            timelimits.at_most(
                f"{figure} with --preload, relative to {other}",
                median_ratio(runs, figure, other),
                limit,
            )

    def test_a_new_process_for_each_job(self):
        options = "--processes=1", "--preload", "--max-jobs=1"
        runs = [
            {"preload": self.rate("raftnet", *POOL, *options), "rq": self.rate("rq", "with_rq.py")}
            for _ in range(RATE_RUNS)
        ]
        print_medians(runs)
        timelimits.at_least(
            "jobs per second with --preload --max-jobs 1, relative to RQ",
            median_ratio(runs, "jobs_per_s", "rq"),
            1,
        )


def median_ratio(runs, figure, other):
    return statistics.median(run["preload"][figure] / run[other][figure] for run in runs)


def print_medians(runs):
    for system, figures in runs[0].items():
        print(
            system,
            {
                name: round(statistics.median(run[system][name] for run in runs), 2)
                for name in figures
            },
        )
