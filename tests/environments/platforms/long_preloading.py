"""Preloaded workers with Django, SQLAlchemy and NumPy, all of which the imports have used."""

from tests.environments.platforms.long_frameworks import WORK, ProjectCase, example
from tests.support import postgres

JOBS = 4
SHOP = """
import numpy
from database import engine
from django.db import connections

def sample(message=None):
    found = {"numpy": numpy.random.random()}
    for alias in connections:
        with connections[alias].cursor() as cursor:
            (found[alias],) = cursor.execute("select pg_backend_pid()").fetchone()
    with engine.connect() as connection:
        found["sqlalchemy"] = connection.exec_driver_sql("select pg_backend_pid()").scalar()
    return found

sample()
"""
ENGINES = """
import os, sqlalchemy

engines = [sqlalchemy.create_engine(url) for url in os.environ["URLS"].split()]

def query(message=None):
    for engine in engines:
        with engine.connect() as connection:
            connection.exec_driver_sql("select 1")

def dispose():
    for engine in engines:
        engine.dispose(close=False)

query()
if os.environ["REMEDY"]:
    os.register_at_fork(after_in_child=dispose)
"""


class PreloadingTest(ProjectCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.host, _ = cls.enterClassContext(postgres.running())

    def test_used_engines_are_refused_with_advice_that_works(self):
        self.write("engines.py", ENGINES)
        urls = ["sqlite:///shop.db"]
        for driver in "psycopg", "psycopg2":
            urls.append(f"postgresql+{driver}://{postgres.USER}@/postgres?host={self.host}")

        def log_with(remedy, status=0):
            return self.python(
                *WORK,
                "engines:query",
                "-q",
                "empty",
                "--preload",
                "--processes=1",
                "--burst",
                URLS=" ".join(urls),
                status=status,
                REMEDY=remedy,
            ).stderr

        self.assertRegex(
            log_with("", status=2), r"share the file '.*/shop.db', the connection to '.*PGSQL"
        )
        self.assertNotIn("WARNING", log_with("dispose"))

    def test_each_worker_has_its_own_connections_and_random_numbers(self):
        host = self.host
        database = {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": "postgres",
            "USER": postgres.USER,
            "HOST": host,
        }
        databases = {"default": database, "pooled": database | {"OPTIONS": {"pool": True}}}
        self.write("settings.py", f"DATABASES = {databases}")
        self.write("database.py", example("database.py"))
        self.write("shop.py", SHOP)
        jobs = [self.client.queue("default").submit("") for _ in range(JOBS)]
        ended = self.python(
            *WORK,
            "shop:sample",
            "--setup=django:setup",
            "--preload",
            "--max-jobs=1",
            "--burst",
            DJANGO_SETTINGS_MODULE="settings",
            DATABASE_URL=f"postgresql+psycopg://{postgres.USER}@/postgres?host={host}",
        )
        self.assertNotIn("WARNING", ended.stderr)
        results = [job.result(0) for job in jobs]
        for name in "numpy", "default", "pooled", "sqlalchemy":
            self.assertEqual(len({result[name] for result in results}), JOBS, name)
