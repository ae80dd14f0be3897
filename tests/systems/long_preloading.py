"""Preloaded workers with Django, SQLAlchemy and NumPy, all of which the imports have used."""

from tests.support import postgres
from tests.systems.long_frameworks import WORK, ProjectCase, example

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


class PreloadingTest(ProjectCase):
    def test_each_worker_has_its_own_connections_and_random_numbers(self):
        host, _ = self.enterContext(postgres.running())
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres",
                    "USER": postgres.USER, "HOST": host}
        databases = {"default": database, "pooled": database | {"OPTIONS": {"pool": True}}}
        self.write("settings.py", f"DATABASES = {databases}")
        self.write("database.py", example("database.py"))
        self.write("shop.py", SHOP)
        jobs = [self.client.queue("default").submit("") for _ in range(JOBS)]
        ended = self.python(
            *WORK, "shop:sample", "--setup=django:setup", "--preload", "--max-jobs=1", "--burst",
            DJANGO_SETTINGS_MODULE="settings",
            DATABASE_URL=f"postgresql+psycopg://{postgres.USER}@/postgres?host={host}")
        self.assertNotIn("WARNING", ended.stderr)
        results = [job.result(0) for job in jobs]
        for name in "numpy", "default", "pooled", "sqlalchemy":
            self.assertEqual(len({result[name] for result in results}), JOBS, name)
