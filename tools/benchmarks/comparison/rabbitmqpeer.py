"""RabbitMQ without plugins, and with default options. The load generator declares the queue."""

import contextlib
import json
import os
import secrets
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tools.benchmarks.comparison.peer import NODES, START_S, Cluster, Peer, find_program, servers
from tools.processes import HOST, free_ports, wait_until

_NAMES = [f"peer{number}@localhost" for number in range(NODES)]
# For every Erlang VM, also the one that a node starts to find the others. The library for syslog
# opens a UDP socket even if it is not used.
_ONLY_LOOPBACK = (
    "-kernel inet_dist_use_interface {127,0,0,1} -syslog protocol {rfc3164,udp,[{ip,{127,0,0,1}}]}"
)


@contextlib.contextmanager
def _start() -> Iterator[Cluster]:
    (epmd_port,) = free_ports(1)
    # Erlang's name server. A node would start one that outlives it.
    epmd = [find_program("epmd"), "-address", HOST, "-port", str(epmd_port)]
    with tempfile.TemporaryDirectory(prefix="raftnet-") as folder:
        env = _shared_env(folder, epmd_port)
        commands = {
            f"{HOST}:{port}": [*env, *_node_command(folder, name, port)]
            for name, port in zip(_NAMES, free_ports(NODES), strict=True)
        }
        with servers({f"{HOST}:{epmd_port}": epmd}, folder), servers(commands, folder):
            status: Any = wait_until(
                lambda: _status_if_complete(env), START_S, "RabbitMQ's nodes form a cluster"
            )
            yield Cluster(next(iter(commands)), status["versions"][_NAMES[0]]["rabbitmq_version"])


def _shared_env(folder: str, epmd_port: int) -> list[str]:
    """Return the start of every command. It keeps out the settings of the system's own server."""
    cookie = Path(folder, ".erlang.cookie")
    cookie.write_text(secrets.token_hex())
    cookie.chmod(0o400)
    Path(folder, "plugins").write_text("[].\n")
    return [
        "env",
        "--ignore-environment",
        f"PATH={os.environ.get('PATH', os.defpath)}",
        f"HOME={folder}",
        "LANG=C.UTF-8",
        f"ERL_EPMD_ADDRESS={HOST}",
        f"ERL_EPMD_PORT={epmd_port}",
        f"RABBITMQ_CONF_ENV_FILE={folder}/none",
        f"RABBITMQ_ENABLED_PLUGINS_FILE={folder}/plugins",
        f"RABBITMQ_MNESIA_BASE={folder}",
        f"RABBITMQ_LOG_BASE={folder}",
        f"ERL_AFLAGS={_ONLY_LOOPBACK}",
    ]


def _node_command(folder: str, name: str, port: int) -> list[str]:
    """Write a node's configuration, and return the rest of its command."""
    lines = [
        f"listeners.tcp.1 = {HOST}:{port}",
        "log.file.level = warning",
        "cluster_formation.peer_discovery_backend = classic_config",
        *(
            f"cluster_formation.classic_config.nodes.{number} = {member}"
            for number, member in enumerate(_NAMES, 1)
        ),
    ]
    path = Path(folder, f"{port}.conf")
    path.write_text("".join(f"{line}\n" for line in lines))
    return [
        f"RABBITMQ_NODENAME={name}",
        f"RABBITMQ_DIST_PORT={free_ports(1)[0]}",
        f"RABBITMQ_CONFIG_FILE={path}",
        "RABBITMQ_ALLOW_INPUT=1",  # the script then becomes the server, which we can kill
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-noinput",
        find_program("rabbitmq-server"),
    ]


def _status_if_complete(env: list[str]) -> Any:
    """Return the cluster's status once all nodes have joined it, or else None."""
    done = subprocess.run(
        [
            *env,
            find_program("rabbitmqctl"),
            "--node",
            _NAMES[0],
            "--formatter",
            "json",
            "cluster_status",
        ],
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode != 0:
        return None
    status = json.loads(done.stdout)
    return status if len(status["running_nodes"]) == NODES else None


RABBITMQ = Peer(
    "RabbitMQ",
    "amqp",
    ("rabbitmq-server", "rabbitmqctl", "epmd"),
    _start,
    "a confirmed publish to a quorum queue",
    "the write-ahead log, on two of three nodes",
)
