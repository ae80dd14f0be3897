"""Installs raftnet as people do, each time into an environment of its own outside the checkout, and
sends a message through the cluster that the command `raftnet` starts.

    python3 -m tests.environments.platforms.long_installed [folder|git|wheel ...]   (default: all)

Needs pip and what it downloads to build a package; .ci/run calls it, the suite does not.
"""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import tempfile
import urllib.request
import venv
from collections.abc import Iterator

from tools.processes import HOST, ROOT, free_ports, port_is_taken, wait_until

WAYS = ("folder", "git", "wheel")
LIMIT_S = 120.0
READY_S = 30.0


def main(ways: list[str]) -> int:
    """Exit status 0 only where each way gives a cluster that works."""
    before = untracked()
    for way in ways or WAYS:
        with tempfile.TemporaryDirectory() as folder:
            print(f"{way}: {try_out(way, folder)}", flush=True)
    left = untracked() - before
    if left:
        print(f"left in the checkout: {', '.join(sorted(left))}")
    return 1 if left else 0


def untracked() -> set[str]:
    """What lies in the checkout and is not committed, ignored or not."""
    return set(os.listdir(ROOT))


def try_out(way: str, folder: str) -> str:
    """Install and use it; what came back. Raises CalledProcessError, RaftnetError."""
    python = make_environment(os.path.join(folder, "environment"))
    install(python, way, folder)
    program = os.path.join(os.path.dirname(python), "raftnet")
    home = os.path.join(folder, "home")
    os.mkdir(home)
    surroundings = {**os.environ, "HOME": home, "XDG_DATA_HOME": ""}

    def run(*words: str) -> str:
        return subprocess.run(
            [program, *words],
            cwd=home,
            env=surroundings,
            check=True,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
        ).stdout.strip()

    port, (web_port,) = free_row_of_ports(), free_ports(1)
    servers = ",".join(f"{HOST}:{port + place}" for place in range(3))
    with cluster(program, port, web_port, home, surroundings):
        post(f"http://{HOST}:{web_port}/queues/default", b"hello")
        found = run("-s", servers, "dequeue")
    assert found == "hello", found
    assert os.path.exists(os.path.join(home, ".local/share/raftnet", f"{HOST}-{port}", "identity"))
    return f"{run('--version')}: {found}"


def post(url: str, body: bytes) -> None:
    """As curl -d; once the web process listens."""
    wait_until(lambda: port_is_taken(url.split("/")[2]), READY_S, f"{url} can be reached")
    with urllib.request.urlopen(url, body, timeout=LIMIT_S):
        pass


def make_environment(folder: str) -> str:
    """Its python."""
    venv.create(folder, with_pip=True)
    return os.path.join(folder, "bin", "python")


def install(python: str, way: str, folder: str) -> None:
    """By pip, in each way that the manual names."""
    what = {"folder": ".", "git": f"git+file://{ROOT}"}.get(way)
    if what is None:
        pip(python, "wheel", "--no-deps", "--wheel-dir", folder, ".")
        what = next(
            os.path.join(folder, name) for name in os.listdir(folder) if name.endswith(".whl")
        )
    pip(python, "install", what)


def pip(python: str, *words: str) -> None:
    """Run it in the checkout."""
    subprocess.run(
        [python, "-m", "pip", "--quiet", "--disable-pip-version-check", *words],
        cwd=ROOT,
        check=True,
        timeout=LIMIT_S,
    )


def free_row_of_ports() -> int:
    """The first of three."""
    for _ in range(100):
        port = free_ports(1)[0]
        with contextlib.suppress(OSError):
            for place in range(3):
                with socket.socket() as sock:
                    sock.bind((HOST, port + place))
            return port
    raise AssertionError("no free ports")


@contextlib.contextmanager
def cluster(
    program: str, port: int, web_port: int, home: str, surroundings: dict[str, str]
) -> Iterator[None]:
    """`raftnet cluster`, until the end of the block."""
    path = os.path.join(home, "terminal")
    with open(path, "w", encoding="utf-8") as terminal:
        process = subprocess.Popen(
            [program, "cluster", "--port", str(port), "--web-port", str(web_port)],
            cwd=home,
            env=surroundings,
            stdout=terminal,
            stderr=terminal,
        )
    try:
        with open(path, encoding="utf-8") as shown:
            text = []
            wait_until(
                lambda: text.append(shown.read()) or "raftnet: ready" in "".join(text),
                READY_S,
                "a leader",
            )
        yield
    finally:
        process.send_signal(signal.SIGINT)
        assert process.wait(LIMIT_S) == 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
