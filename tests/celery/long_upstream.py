"""Run Celery's own integration tests of tasks, canvas and inspect on Redis and on raftnet.

    python -m tests.celery.long_upstream SDIST [--only raftnet|redis] [-k EXPR] [--logs DIR]

Exits 1 if fewer than 95 % of the tests that pass on Redis, and do not need it, pass on raftnet, or
if a failure has no explanation in upstreamreport.py. `.ci/measure celery` installs what it needs.
"""

import argparse
import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tests.celery import upstreamreport, upstreamresults
from tests.celery.redisserver import redis_server
from tests.celery.upstreamresults import Result
from tests.support import timelimits
from tools.processes import (
    HOST,
    ROOT,
    LocalCluster,
    die_with_parent,
    own_environment,
)

FILES = [f"t/integration/test_{name}.py" for name in ("tasks", "canvas", "inspect")]
PLUGINS = ["pytest_rerunfailures", "celery.contrib.pytest", "tests.celery.upstreamplugin"]
RUN_LIMIT_S = 3600  # for one system

# The condition with which a test skips itself unless the backend's name is Redis. Conditions
# without `not` relax a test for Redis, and stay as they are.
_NAME_CHECK = re.compile(r"if not [\w.]+\.result_backend\.startswith\(.*redis.*\):")


def unpack(sdist: Path, folder: Path) -> Path:
    """Unpack Celery's source, and remove its tests' checks of the backend's name. Returns the
    source's directory."""
    subprocess.run(
        ["tar", "--extract", "--no-same-owner", "--file", sdist, "--directory", folder], check=True
    )
    source = folder / sdist.name.removesuffix(".tar.gz")
    for name in FILES:
        path = source / name
        text = _NAME_CHECK.sub("if False:", path.read_text("utf-8"))
        path.write_text(text, "utf-8")
    return source


@contextlib.contextmanager
def started(
    command: list[str], folder: Path, environment: dict[str, str], log: Path
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command in its own process group, and kill the group at the end."""
    with (
        log.open("wb") as output,
        subprocess.Popen(
            command,
            cwd=folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
            preexec_fn=die_with_parent,  # noqa: PLW1509  # it only calls prctl
        ) as process,
    ):
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def pytest_environment(url: str, redis_port: int, folder: Path) -> dict[str, str]:
    """Return the variables for tests whose broker and backend are at `url`."""
    inherited = {
        name: value
        for name, value in own_environment().items()
        if not name.startswith(("CELERY_", "PYTEST_", "NO_WORKER"))
    }
    return inherited | {
        "TEST_BROKER": url,
        "TEST_BACKEND": url,
        "CELERY_BROKER_URL": url,  # for an app without settings, instead of amqp://localhost
        "REDIS_HOST": HOST,  # the tests' scratch pad, on both systems
        "REDIS_PORT": str(redis_port),
        "WORKER_LOGLEVEL": "INFO",  # some tests read the worker's log
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTHONPATH": ROOT,
        "PYTHONUNBUFFERED": "1",
        "TMPDIR": str(folder),  # some tests leave files behind
    }


def run(system: str, source: Path, selection: str, logs: Path) -> None:
    """Run the selected tests on one system. Writes SYSTEM.log and SYSTEM.jsonl in `logs`."""
    log = logs / f"{system}.log"
    results = logs / f"{system}.jsonl"
    results.unlink(missing_ok=True)
    print(f"Running the tests on {system}; pytest writes to {log}", flush=True)
    start = time.monotonic()
    with contextlib.ExitStack() as stack:
        port = stack.enter_context(redis_server())
        servers = [f"{HOST}:{port}"]
        if system == "redis":
            environment = pytest_environment(f"redis://{HOST}:{port}", port, source)
        else:
            cluster = stack.enter_context(LocalCluster(3))
            cluster.start()
            servers += cluster.addresses
            environment = pytest_environment("raftnet://", port, source)
            environment["RAFTNET_SERVERS"] = ",".join(cluster.addresses)
        command = [
            sys.executable,
            "-m",
            "pytest",
            "--verbose",
            "--tb=short",
            "--durations=20",
            f"--system={system}",
            f"--results={results}",
            f"--servers={','.join(servers)}",
            "-k",
            selection,
            *FILES,
        ]
        for plugin in PLUGINS:
            command += ["-p", plugin]
        process = stack.enter_context(started(command, source, environment, log))
        try:
            process.wait(RUN_LIMIT_S)
        except subprocess.TimeoutExpired:
            print(f"Stopping pytest after {RUN_LIMIT_S} s")
    print(f"The run on {system} took {time.monotonic() - start:.0f} s", flush=True)
    if not results.exists():
        print(log.read_text("utf-8", errors="replace"))
        sys.exit(f"pytest found no tests to run on {system}: see its output above")


def compare(redis: dict[str, Result], raftnet: dict[str, Result]) -> int:
    """Print the report and record the figure. Returns the exit status."""
    if not raftnet.keys() <= redis.keys():
        sys.exit("the stored Redis results lack some of these tests: run again with --only redis")
    comparison = upstreamreport.Comparison(redis, raftnet)
    upstreamreport.print_comparison(comparison)
    timelimits.at_least(
        "Celery's integration tests that pass on raftnet",
        comparison.percent,
        upstreamreport.LEAST_PERCENT,
        "%",
    )
    if comparison.problems:
        return 1
    return 0


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.celery.long_upstream", description=__doc__.splitlines()[0]
    )
    parser.add_argument("sdist", type=Path, metavar="SDIST", help="celery-VERSION.tar.gz")
    parser.add_argument(
        "--only",
        choices=("raftnet", "redis"),
        help="run on one system; raftnet is compared with the results in --logs",
    )
    parser.add_argument(
        "-k",
        dest="selection",
        default="",
        metavar="EXPR",
        help="run only the tests that match, as in pytest",
    )
    parser.add_argument(
        "--logs",
        type=Path,
        metavar="DIR",
        help="keep logs and results here; a run replaces those of its system",
    )
    arguments = parser.parse_args()
    if not arguments.sdist.is_file() or not arguments.sdist.match("celery-*.tar.gz"):
        parser.error(
            f"{arguments.sdist} is not a file celery-VERSION.tar.gz: get one with "
            "`pip download --no-deps --no-binary celery celery`"
        )
    if not shutil.which("redis-server"):
        parser.error("redis-server is missing: install it, or add its directory to PATH")
    has_redis_results = arguments.logs and (arguments.logs / "redis.jsonl").exists()
    if arguments.only == "raftnet" and not has_redis_results:
        parser.error("--only raftnet needs the --logs DIR of an earlier run on Redis")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stop the servers then too
    with tempfile.TemporaryDirectory(prefix="raftnet-") as temporary:
        folder = Path(temporary)
        logs = (arguments.logs or folder).resolve()
        logs.mkdir(parents=True, exist_ok=True)
        source = unpack(arguments.sdist, folder)
        if arguments.only != "raftnet":
            run("redis", source, arguments.selection, logs)
        redis = upstreamresults.read(logs / "redis.jsonl")
        if arguments.only == "redis":
            upstreamreport.print_redis(redis)
            return 0
        run("raftnet", source, arguments.selection, logs)
        return compare(redis, upstreamresults.read(logs / "raftnet.jsonl"))


if __name__ == "__main__":
    sys.exit(main())
