"""A Redis server for comparisons."""

import contextlib
import subprocess
import tempfile

from tools.processes import HOST, die_with_parent, free_ports, port_is_taken, wait_until

START_S = 120.0


@contextlib.contextmanager
def redis_server(*options):
    """Run redis-server on a free port, and yield its port."""
    (port,) = free_ports(1)
    with (
        tempfile.TemporaryDirectory(prefix="raftnet-") as folder,
        subprocess.Popen(
            [
                "redis-server",
                "--bind",
                HOST,
                "--port",
                str(port),
                "--dir",
                folder,
                "--save",
                "",
                *options,
            ],
            stdout=subprocess.DEVNULL,
            preexec_fn=die_with_parent,  # noqa: PLW1509
        ) as server,
    ):
        try:
            wait_until(lambda: port_is_taken(f"{HOST}:{port}"), START_S, "redis-server listens")
            yield port
        finally:
            server.kill()
