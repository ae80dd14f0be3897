"""Runs Airflow on loopback: PostgreSQL, an API server, a DAG processor, a scheduler, a worker."""

import contextlib
import http.client
import json
import os
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.celery.project import kill
from tests.support import postgres
from tools.processes import (
    HOST,
    ROOT,
    die_with_parent,
    free_ports,
    own_environment,
    port_is_taken,
    wait_until,
)

LIMIT_S = 300.0
DAG = "/api/v2/dags/stages"
COMPONENTS = {
    "api-server": ["api-server"],
    "dag-processor": ["dag-processor"],
    "scheduler": ["scheduler", "--skip-serve-logs"],
    "worker": ["celery", "worker", "--skip-serve-logs", "--concurrency", "3"],
}


class Site(contextlib.ExitStack):
    """Airflow's home, with raftnet as pip installs it. No process imports from the checkout."""

    def __init__(self):
        super().__init__()
        self.home = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="raftnet-")))
        (self._port,) = free_ports(1)
        self._processes = {}
        self._headers = {"Content-Type": "application/json"}
        self.variables = {
            name: value
            for name, value in own_environment().items()
            if not name.startswith(("AIRFLOW", "CELERY", "OTEL"))
        }

    def install(self):
        """Install raftnet, the DAG and the hook."""
        packages = self.home / "packages"
        subprocess.run(
            [sys.executable, "-m", "pip", "install", "--quiet", "--target", packages, ROOT],
            check=True,
            timeout=LIMIT_S,
        )
        programs = [str(packages / "bin"), os.path.dirname(sys.executable), os.environ["PATH"]]
        self.variables |= {"PATH": os.pathsep.join(programs), "PYTHONPATH": str(packages)}
        for source, target in (
            ("airflowdag.py", "dags/stages.py"),
            ("airflowhook.py", "config/airflow_local_settings.py"),
        ):
            (self.home / target).parent.mkdir()
            shutil.copy(Path(__file__).with_name(source), self.home / target)

    def start(self, settings):
        """Start Airflow with these further variables, and wait until it can run the DAG."""
        socket_folder, _restart = self.enter_context(postgres.running())
        self.variables |= self._basic_settings(socket_folder) | settings
        self.shell("airflow db migrate")
        for name, arguments in COMPONENTS.items():
            with (self.home / f"{name}.log").open("wb") as log:
                self._processes[name] = subprocess.Popen(
                    ["airflow", *arguments],
                    env=self.variables,
                    cwd=self.home,
                    stdout=log,
                    stderr=log,
                    start_new_session=True,
                    preexec_fn=die_with_parent,  # noqa: PLW1509  # it only calls prctl
                )
            self.callback(kill, self._processes[name])
        self._wait(lambda: port_is_taken(f"{HOST}:{self._port}"), "the API server listens")
        self._headers["Authorization"] = f"Bearer {self._request('/auth/token')['access_token']}"
        self._wait(lambda: self._request("/api/v2/dags")["dags"], "the DAG is parsed")
        ready = f"celery@{socket.gethostname()} ready"
        self._wait(lambda: ready in self.log("worker"), "the worker is ready")

    def _basic_settings(self, socket_folder):
        """Return what Airflow needs here with any broker. Its telemetry is off by default."""
        return {
            "AIRFLOW_HOME": str(self.home),
            "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": (
                f"postgresql+psycopg://{postgres.USER}@/postgres?host={socket_folder}"
            ),
            "AIRFLOW__API__HOST": HOST,
            "AIRFLOW__API__PORT": str(self._port),
            "AIRFLOW__API__BASE_URL": f"http://{HOST}:{self._port}",
            "AIRFLOW__API_AUTH__JWT_SECRET": secrets.token_hex(64),
            "AIRFLOW__CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS": "True",
            "AIRFLOW__CORE__DAGS_ARE_PAUSED_AT_CREATION": "False",
            "AIRFLOW__CORE__LOAD_EXAMPLES": "False",
            "C_FORCE_ROOT": "1",
        }

    def shell(self, command, **variables):
        """Return the output of a command, which must succeed."""
        done = subprocess.run(
            ["bash", "-ec", command],
            env=self.variables | variables,
            text=True,
            cwd=self.home,
            capture_output=True,
            timeout=LIMIT_S,
            check=False,
        )
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def log(self, component):
        return (self.home / f"{component}.log").read_text("utf-8", "replace")

    def signal_at_next_publish(self, pid, signal_number):
        """Have airflowhook.py send a signal. No DAG may be running."""
        (self.home / "fault").write_text(f"{pid} {signal_number:d}", "utf-8")

    def has_sent_signal(self):
        return not (self.home / "fault").exists()

    def run_dag(self, run_id):
        """Run the DAG to its end, and return the state of each task."""
        run = f"{DAG}/dagRuns/{run_id}"
        self._request(f"{DAG}/dagRuns", {"dag_run_id": run_id, "logical_date": None})
        self._wait(lambda: self._request(run)["end_date"], f"the run {run_id} has ended")
        tasks = self._request(f"{run}/taskInstances")["task_instances"]
        return {task["task_id"]: task["state"] for task in tasks}

    def executions(self):
        """Return "RUN TASK" for each time that the code of a task has run."""
        return (self.home / "executions").read_text("utf-8").splitlines()

    def _wait(self, condition, what):
        def is_met():
            for name, process in self._processes.items():
                assert process.poll() is None, f"the {name} has exited:\n{self.log(name)[-4000:]}"
            return condition()

        wait_until(is_met, LIMIT_S, what)

    def _request(self, path, body=None):
        """GET the path, or POST the body to it."""
        connection = http.client.HTTPConnection(HOST, self._port, timeout=LIMIT_S)
        with contextlib.closing(connection):
            if body is None:
                connection.request("GET", path, headers=self._headers)
            else:
                connection.request("POST", path, json.dumps(body), self._headers)
            response = connection.getresponse()
            assert response.status < 300, f"{path}: {response.status} {response.read()}"
            return json.load(response)
