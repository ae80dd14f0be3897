"""A RabbitMQ server of one node for httpbench.py, with its HTTP API.

Rules: it listens on free ports of loopback, has its files in a temporary folder, and reads no
settings of the system's own server, which may run beside it. What it sets in favour of RabbitMQ: no
log line for each request, and connections that stay open for any number of them.
"""

import base64
import contextlib
import http.client
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import NamedTuple

from raftnet.errors import RaftnetError
from raftnet.wire.address import parse_address
from tools.processes import HOST, die_with_parent, free_ports, wait_until

AUTHORIZATION = f"Basic {base64.b64encode(b'guest:guest').decode()}"
_READY_S = 90.0
_NODE = "raftnet-httpbench"
# Debian's program on the usual path changes to a user of its own, who has no place in our folder.
_PATH = os.pathsep.join(("/usr/lib/rabbitmq/bin", os.environ.get("PATH", os.defpath), "/usr/sbin"))


class RabbitMQ(NamedTuple):
    """One that runs; `address` is that of the HTTP API."""

    address: str
    pid: int
    version: str


def missing() -> str:
    """What is not installed; "" where all is there."""
    for program in ("rabbitmq-server", "epmd"):
        if shutil.which(program, path=_PATH) is None:
            return f"{program} is not installed"
    return ""


@contextlib.contextmanager
def rabbitmq(queue: str) -> Iterator[RabbitMQ]:
    """A server with a quorum queue of that name: every message is synced before its answer."""
    amqp, distribution, names, port = free_ports(4)
    with tempfile.TemporaryDirectory(prefix="raftnet-") as folder:
        environment = _environment(folder, amqp, distribution, names, port)
        address = f"{HOST}:{port}"
        # Erlang's register of names; the server would start one that outlives it.
        with (
            _process(["epmd", "-address", HOST, "-port", str(names)], environment, folder),
            _process(["rabbitmq-server"], environment, folder) as server,
        ):

            def answers() -> str:
                if server.poll() is not None:
                    raise RaftnetError(f"rabbitmq-server exited: {_last_line(folder)}")
                with contextlib.suppress(OSError, RaftnetError):  # it listens before it is ready
                    return _ask(address, "GET", "/api/overview")["rabbitmq_version"]
                return ""

            version = str(wait_until(answers, _READY_S, "rabbitmq-server answers /api/overview"))
            _ask(
                address,
                "PUT",
                f"/api/queues/%2F/{queue}",
                {"durable": True, "arguments": {"x-queue-type": "quorum"}},
            )
            yield RabbitMQ(address, server.pid, version)


def _environment(
    folder: str, amqp: int, distribution: int, names: int, port: int
) -> dict[str, str]:
    settings, plugins = os.path.join(folder, "rabbitmq.conf"), os.path.join(folder, "plugins")
    with open(settings, "w", encoding="ascii") as file:
        file.write(
            f"listeners.tcp.1 = {HOST}:{amqp}\n"
            f"management.tcp.ip = {HOST}\nmanagement.tcp.port = {port}\n"
            "management.tcp.max_keepalive = 1000000000\n"
            "log.file.level = warning\n"
        )
    with open(plugins, "w", encoding="ascii") as file:
        file.write("[rabbitmq_management].\n")
    loopback = "{" + HOST.replace(".", ",") + "}"
    return {name: value for name, value in os.environ.items() if "RABBITMQ" not in name} | {
        "HOME": folder,
        "ERL_EPMD_ADDRESS": HOST,
        "ERL_EPMD_PORT": str(names),
        "RABBITMQ_NODENAME": f"{_NODE}-{os.getpid()}@localhost",
        "RABBITMQ_NODE_IP_ADDRESS": HOST,
        "RABBITMQ_NODE_PORT": str(amqp),
        "RABBITMQ_DIST_PORT": str(distribution),
        "RABBITMQ_MNESIA_BASE": folder,
        "RABBITMQ_LOG_BASE": folder,
        "RABBITMQ_CONFIG_FILE": settings,
        "RABBITMQ_ENABLED_PLUGINS_FILE": plugins,
        "RABBITMQ_CONF_ENV_FILE": os.path.join(folder, "none"),
        # Its script becomes the server then, and does not wait for that beside it.
        "RABBITMQ_ALLOW_INPUT": "1",
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": (
            f"-noinput -kernel inet_dist_use_interface {loopback}"
        ),
    }


@contextlib.contextmanager
def _process(
    command: list[str], environment: dict[str, str], folder: str
) -> Iterator[subprocess.Popen[bytes]]:
    path = shutil.which(command[0], path=_PATH)
    assert path is not None
    with open(os.path.join(folder, "output"), "ab") as output:
        process = subprocess.Popen(
            [path, *command[1:]],
            env=environment,
            cwd=folder,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
            preexec_fn=die_with_parent if sys.platform == "linux" else None,  # noqa: PLW1509
        )
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def _last_line(folder: str) -> str:
    with open(os.path.join(folder, "output"), encoding="utf-8", errors="replace") as file:
        return (file.read().strip().splitlines() or ["no output"])[-1]


def _ask(address: str, method: str, path: str, body: object = None) -> dict:
    connection = http.client.HTTPConnection(*parse_address(address), timeout=_READY_S)
    with contextlib.closing(connection):
        connection.request(
            method,
            path,
            None if body is None else json.dumps(body),
            {"Authorization": AUTHORIZATION},
        )
        answer = connection.getresponse()
        text = answer.read()
    if answer.status >= 300:
        raise RaftnetError(f"{method} {path}: {answer.status} {text[:300]!r}")
    return json.loads(text or "{}")
