"""Airflow with the settings of switching/airflow.md and its default timeouts, while nodes fail.

    python -m unittest tests.celery.long_airflow

It needs Airflow with the providers for Celery and PostgreSQL, and a PostgreSQL server.
"""

import re
import signal
import unittest

from raftnet.client import Client
from tests.celery.airflowsite import LIMIT_S, Site
from tests.support import blocks
from tests.support.secretfiles import secret_file
from tools.processes import LocalCluster, wait_until

PAGE = "raftnet/docs/switching/airflow.md"
PAGE_NODES = "10.0.0.1:5001,10.0.0.2:5001,10.0.0.3:5001"
TASKS = 6  # in airflowdag.py


def block_under(heading, beginning):
    """Return the block of the page that has this heading and these first words."""
    (block,) = (
        block
        for block in blocks.read(PAGE)
        if block.heading == heading and block.text.startswith(beginning)
    )
    return block


def exported(text):
    """Return the variables that the lines of a block export."""
    return dict(re.fullmatch(r"export (\w+)=(\S+)", line).groups() for line in text.splitlines())


class Recipe(unittest.TestCase):
    def test_with_the_url_alone(self):
        """The scheduler publishes from its own process, as it does on two cores."""
        self.prepare(secret=None)
        self.site.start(self.page_settings() | {"AIRFLOW__CELERY__SYNC_PARALLELISM": "1"})
        self.check_faults()

    def test_with_a_token(self):
        """The scheduler publishes from new processes, as it does on more cores."""
        self.prepare(secret=secret_file())
        settings = self.page_settings() | self.token_settings()
        self.site.start(settings | {"AIRFLOW__CELERY__SYNC_PARALLELISM": "3"})
        self.check_faults()

    def prepare(self, secret):
        self.site = self.enterContext(Site())
        self.site.install()
        self.cluster = self.enterContext(LocalCluster(3, secret=secret)).start(LIMIT_S)
        self.nodes = ",".join(self.cluster.addresses)
        self.expected_executions = []

    def page_settings(self):
        return exported(
            block_under("Set the broker", "export").text.replace(PAGE_NODES, self.nodes)
        )

    def token_settings(self):
        (step,) = blocks.steps(block_under("Use a token", "$ raftnet"))
        url = self.site.shell(
            step.command, RAFTNET_SERVERS=self.nodes, RAFTNET_SECRET_FILE=secret_file()
        )
        return exported(block_under("Use a token", "export").text.replace(step.shown, url))

    def check_faults(self):
        first = self.cluster.nodes[0]  # which every new process dials first
        self.check_health()

        self.make_leader(first)
        self.run_with_fault("killed-leader", first, signal.SIGKILL)
        first.wait(LIMIT_S)
        first.start().wait_ready(LIMIT_S)

        for number, node in enumerate(self.cluster.nodes, 1):
            self.make_leader(node)
            self.run_with_fault(f"silent-leader-{number}", node, signal.SIGSTOP)
            node.resume()

        self.make_leader(self.cluster.nodes[-1])
        self.run_with_fault("silent-follower", first, signal.SIGSTOP)
        self.check_health()
        first.resume()

        self.assertCountEqual(self.site.executions(), self.expected_executions)

    def check_health(self):
        (step,) = blocks.steps(block_under("Check that it works", "$ celery"))
        output = self.site.shell(step.command)
        self.assertTrue(blocks.comes(output, step.shown), output)

    def make_leader(self, node):
        def have_all_caught_up():
            leader = self.cluster.leader(LIMIT_S).wait_ready(LIMIT_S)
            return all(
                member.reachable and member.match_index >= leader.commit_index
                for member in leader.members
            )

        wait_until(have_all_caught_up, LIMIT_S, "all nodes have confirmed the leader's log")
        with Client(self.cluster.endpoint, LIMIT_S) as operator:
            operator.transfer(node.address)
        self.cluster.wait_settled(LIMIT_S)

    def run_with_fault(self, run_id, node, signal_number):
        """Run the DAG. The fault begins with its first publish, and outlasts the run."""
        log_start = len(self.site.log("scheduler"))
        self.site.signal_at_next_publish(node.pid, signal_number)
        states = self.site.run_dag(run_id)
        log = self.site.log("scheduler")[log_start:]

        self.assertTrue(self.site.has_sent_signal(), log)
        self.assertEqual(list(states.values()), ["success"] * TASKS, f"{run_id}\n{log}")
        self.expected_executions += [f"{run_id} {task}" for task in states]
        retries = [int(number) for number in re.findall(r"\[Try (\d+) of 3\]", log)]
        print(f"{run_id}: a publish needed up to {max(retries, default=0)} of Airflow's 3 retries")


if __name__ == "__main__":
    unittest.main()
