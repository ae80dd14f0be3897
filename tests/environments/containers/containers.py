"""Containers without an engine: processes in namespaces of their own, on an emulated network.

A container sees the system's programs, a copy of the package, and its volumes at their real paths.
It runs as the Dockerfile's user, so it can write only to its volumes. Its /etc/hosts is its DNS.
"""

import contextlib
import functools
import itertools
import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

from tools.network import emulatednetwork
from tools.processes import ROOT, die_with_parent

WAIT_S = 120.0
DEPLOY = Path(ROOT, "tools", "deploy")
_DOCKERFILE = (DEPLOY / "Dockerfile").read_text()
ENTRYPOINT = json.loads(re.search(r"(?m)^ENTRYPOINT (.*)", _DOCKERFILE)[1])
USER = int(re.search(r"(?m)^USER (\d+)", _DOCKERFILE)[1])
_VARIABLES = dict(re.findall(r"(?m)^ENV (\w+)=(.*)", _DOCKERFILE)) | {
    "PATH": "/image/bin:/usr/bin:/bin:/usr/sbin:/sbin",
    "PYTHONPATH": "/image",
}
_UNSHARE = ("unshare", "--mount", "--pid", "--fork", "--kill-child")
_SYSTEM = (
    "/usr",
    "/bin",
    "/sbin",
    "/lib",
    "/lib64",
    "/etc/ssl",
    "/etc/ld.so.cache",
    "/dev/null",
    "/dev/urandom",
    os.path.realpath(sys.base_prefix),
)


@functools.cache
def unavailable():
    """Return why there can be no containers here, or ""."""
    if reason := emulatednetwork.unavailable():
        return reason
    for program in ("unshare", "setpriv", "mount", "chroot", "openssl"):
        if shutil.which(program) is None:
            return f"the program {program} is missing"
    done = subprocess.run(
        [*_UNSHARE, "--mount-proc", "setpriv", f"--reuid={USER}", "true"],
        capture_output=True,
        text=True,
        check=False,
    )
    return f"no mount and process namespaces ({done.stderr.strip()})" if done.returncode else ""


class Engine(contextlib.ExitStack):
    """The image, the volumes, the network and its DNS. A context manager that stops everything."""

    def __init__(self, folder, addresses):
        super().__init__()
        self.folder, self.image = Path(folder), Path(folder, "image")
        self.network = self.enter_context(emulatednetwork.Network(addresses))
        self.unused_hosts = iter(self.network.hosts)
        self.names = {"localhost": "127.0.0.1"}
        self._containers, self._lock = [], threading.Lock()
        self._numbers = itertools.count(1)
        shutil.copytree(
            Path(ROOT, "raftnet"),
            self.image / "raftnet",
            ignore=shutil.ignore_patterns("__pycache__", "docs"),
        )
        (self.image / "bin").mkdir()
        (self.image / "bin/python3").symlink_to(os.path.realpath(sys.executable))
        script = self.image / "bin/raftnet"
        script.write_text(
            "#!/image/bin/python3\nfrom raftnet.__main__ import main\n"
            "if __name__ == '__main__':\n    main()\n"
        )
        script.chmod(0o755)
        for path in (self.image, *self.image.rglob("*")):  # Python stores its bytecode there
            os.chown(path, USER, USER, follow_symlinks=False)

    def volume(self, name=None):
        """Return the folder of the volume with this name, or of a new one."""
        path = self.folder / "volumes" / (name or str(next(self._numbers)))
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, USER, USER)
        return path

    def start(self, name, command, variables, mounts):
        """Start a container at a new address. `mounts` has the source for each path."""
        root = self.folder / f"{name}.{next(self._numbers)}"
        container = Container(self, root, variables, mounts)
        with self._lock:
            self._containers.append(container)
        self.publish({})
        self.callback(container.kill)
        container.start(command)
        return container

    def publish(self, names, delay_s=0.0):
        """Put these addresses into DNS, now or later."""
        if delay_s:
            timer = threading.Timer(delay_s, self.publish, [names])
            self.callback(timer.join)
            self.callback(timer.cancel)
            timer.start()
            return
        with self._lock:
            self.names |= names
            text = "".join(f"{address} {name}\n" for name, address in self.names.items())
            for container in self._containers:
                (new := container.root / "etc/hosts.new").write_text(text)
                new.chmod(0o644)
                new.replace(container.root / "etc/hosts")

    def logs(self):
        """Return the end of each container's output."""
        return "".join(f"\n== {each.root.name}\n{each.log()[-1500:]}" for each in self._containers)


class Container:
    """A process 1, and further commands that run beside it."""

    def __init__(self, engine, root, variables, mounts):
        self.root, self.host, self.process = root, next(engine.unused_hosts), None
        self._variables = _VARIABLES | variables
        self._log = Path(f"{root}.log")
        self._log.touch()
        mounts = {path: path for path in _SYSTEM if os.path.exists(path)} | mounts
        lines = ["set -e", f"cd {shlex.quote(str(root))}", "mount -t proc proc proc"]
        for path, source in (mounts | {"/image": engine.image}).items():
            (target := root / path[1:]).parent.mkdir(parents=True, exist_ok=True)
            target.mkdir(exist_ok=True) if os.path.isdir(source) else target.touch()
            lines.append(shlex.join(["mount", "--no-mtab", "--bind", str(source), path[1:]]))
        (root / "proc").mkdir()
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        for path in (root, *root.rglob("*")):
            path.chmod(0o755)
        lines.append(
            f"exec chroot . setpriv --reuid={USER} --regid={USER} --clear-groups "
            '--pdeathsig=keep "$@"'
        )
        self._script = "\n".join(lines)

    def _popen(self, command, **files):
        with self.host.inside():
            return subprocess.Popen(
                [*_UNSHARE, "sh", "-c", self._script, "sh", *command],
                env=self._variables,
                stdin=subprocess.DEVNULL,
                text=True,
                preexec_fn=die_with_parent,  # noqa: PLW1509
                **files,
            )

    def start(self, command):
        """Start process 1."""
        with open(self._log, "a") as log:
            self.process = self._popen(command, stdout=log, stderr=log)

    def run(self, command):
        """Run a command with the container's files, variables and address."""
        with self._popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            try:
                out, err = process.communicate(timeout=WAIT_S)
            finally:
                process.kill()
        return subprocess.CompletedProcess(command, process.returncode, out, err)

    def listens(self, port):
        """Return whether a TCP probe passes."""
        with self.host.inside(), socket.socket() as sock:
            return not sock.connect_ex((self.host.address, port))

    def log(self):
        """Return the output of process 1."""
        return self._log.read_text()

    def stop(self):
        """Send SIGTERM and expect a clean exit. Packets to the address are lost from then on."""
        pid = self.process.pid
        if self.process.poll() is None:
            os.kill(int(Path(f"/proc/{pid}/task/{pid}/children").read_text()), signal.SIGTERM)
        assert self.process.wait(WAIT_S) == 0, self.log()
        self.host.network.isolate(self.host)

    def kill(self):
        """End all of its processes."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
