"""Wagtail on PostgreSQL, with only the settings of docs/tasks/django.md: `.ci/measure apps`."""

import subprocess
import sys

from tests.environments.platforms.long_frameworks import LIMIT_S, WORK, ProjectCase
from tests.support import blocks, postgres

SESSION = "from tests.environments.platforms.wagtailsite import Session; Session().debug()"


class WagtailTest(ProjectCase):
    DATABASE = (("ATOMIC_REQUESTS", False),)

    def test_an_editors_session(self):
        host, restart = self.enterContext(postgres.running())
        self.python("-m", "wagtail.bin.wagtail", "start", "project", ".")
        (manual,) = (
            block.text
            for block in blocks.read("raftnet/docs/tasks/django.md")
            if block.text.startswith("# project/settings.py")
        )
        database = {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": "postgres",
            "USER": "site",
            "HOST": host,
            **dict(self.DATABASE),
        }
        with open(self.folder / "project/settings/base.py", "a", encoding="utf-8") as settings:
            print(
                f"DATABASES['default'] = {database}",
                manual,
                "INSTALLED_APPS += ['django.contrib.postgres']",
                sep="\n",
                file=settings,
            )
        self.python("manage.py", "migrate")
        with open(self.folder / "pool.log", "w", encoding="utf-8") as log:
            pool = self.enterContext(
                subprocess.Popen(
                    [sys.executable, *WORK, "raftnet.tasks.django:app", "--processes", "2"],
                    stderr=log,
                    cwd=self.folder,
                    env=self.variables | {"DJANGO_SETTINGS_MODULE": "project.settings.dev"},
                )
            )
        self.addCleanup(pool.terminate)
        self.python("manage.py", "shell", "-c", SESSION, RESTART_DATABASE=restart)
        pool.terminate()
        self.assertEqual(pool.wait(LIMIT_S), 0)
        done = (self.folder / "pool.log").read_text("utf-8").count(" s: done")
        self.assertGreater(done, 100)
        print(f"{dict(self.DATABASE)}: {done} tasks, no dead letter")


class AtomicRequestsTest(WagtailTest):
    DATABASE = ("ATOMIC_REQUESTS", True), ("CONN_MAX_AGE", None)
