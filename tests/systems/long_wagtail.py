"""Wagtail on PostgreSQL, with only the settings of docs/django.md: `.ci/measure apps`."""

import glob
import os
import shlex
import shutil
import subprocess
import sys
import tempfile

from tests.documents import blocks
from tests.systems.long_frameworks import LIMIT_S, WORK, ProjectCase

SESSION = "from tests.systems.wagtailsite import Session; Session().debug()"


class WagtailTest(ProjectCase):
    DATABASE = (("ATOMIC_REQUESTS", False),)

    def start_database(self):
        """Return the folder of its socket, and the command that restarts it."""
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        control = [shutil.which("pg_ctl") or max(glob.glob("/usr/lib/postgresql/*/bin/pg_ctl")),
                   "--silent", "-D", f"{folder}/data", "-l", f"{folder}/log"]
        if os.geteuid() == 0:       # PostgreSQL refuses to run as root
            shutil.chown(folder, "nobody")
            control = ["runuser", "-u", "nobody", "--", *control]
        for command, options in (("init", "-A trust -U site -E UTF8 --no-locale"),
                                 ("start", f"-h '' -k {folder}")):
            subprocess.run([*control, command, "-o", options], check=True, cwd=folder)
        self.addCleanup(subprocess.run, [*control, "stop"], check=True, cwd=folder)
        return folder, f"cd / && {shlex.join(control)} restart"

    def test_an_editors_session(self):
        host, restart = self.start_database()
        self.python("-m", "wagtail.bin.wagtail", "start", "project", ".")
        (manual,) = (block.text for block in blocks.read("raftnet/docs/django.md")
                     if block.text.startswith("# project/settings.py"))
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "site",
                    "HOST": host, **dict(self.DATABASE)}
        with open(self.folder / "project/settings/base.py", "a", encoding="utf-8") as settings:
            print(f"DATABASES['default'] = {database}", manual,
                  "INSTALLED_APPS += ['django.contrib.postgres']", sep="\n", file=settings)
        self.python("manage.py", "migrate")
        with open(self.folder / "pool.log", "w", encoding="utf-8") as log:
            pool = self.enterContext(subprocess.Popen(
                [sys.executable, *WORK, "raftnet.tasks.django:app", "--processes", "2"], stderr=log,
                cwd=self.folder,
                env=self.variables | {"DJANGO_SETTINGS_MODULE": "project.settings.dev"}))
        self.addCleanup(pool.terminate)
        self.python("manage.py", "shell", "-c", SESSION, RESTART_DATABASE=restart)
        pool.terminate()
        self.assertEqual(pool.wait(LIMIT_S), 0)
        done = (self.folder / "pool.log").read_text("utf-8").count(" s: done")
        self.assertGreater(done, 100)
        print(f"{dict(self.DATABASE)}: {done} tasks, no dead letter")


class AtomicRequestsTest(WagtailTest):
    DATABASE = ("ATOMIC_REQUESTS", True), ("CONN_MAX_AGE", None)
