"""A temporary PostgreSQL server, which listens only on a Unix socket."""

import contextlib
import glob
import os
import shlex
import shutil
import subprocess
import tempfile

USER = "site"


@contextlib.contextmanager
def running():
    """Yield the folder of its socket, and the shell command that restarts it."""
    with tempfile.TemporaryDirectory(prefix="raftnet-") as folder:
        control = [
            shutil.which("pg_ctl") or max(glob.glob("/usr/lib/postgresql/*/bin/pg_ctl")),
            "--silent",
            "-D",
            f"{folder}/data",
            "-l",
            f"{folder}/log",
        ]
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root
            shutil.chown(folder, "nobody")
            control = ["runuser", "-u", "nobody", "--", *control]
        for command, options in (
            ("init", f"-A trust -U {USER} -E UTF8 --no-locale --no-sync"),
            ("start", f"-h '' -k {folder}"),
        ):
            subprocess.run([*control, command, "-o", options], check=True, cwd=folder)
        try:
            yield folder, f"cd / && {shlex.join(control)} restart"
        finally:
            subprocess.run([*control, "stop"], check=True, cwd=folder)
