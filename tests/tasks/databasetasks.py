"""The tasks of long_databases.py. The environment names the database, library and driver."""

import itertools
import os
import sys

from raftnet import App, Cancelled, SoftTimeLimit

LIBRARY, DRIVER = os.environ["DATABASE_LIBRARY"].split("+")
app = App("shop", defaults={"attempts": 1})

if LIBRARY == "django":
    if DRIVER == "psycopg2":
        sys.modules["psycopg"] = None  # Django would prefer it
    import django
    from django.conf import settings
    from django.db import connection, transaction

    settings.configure(
        DATABASES={
            "default": {
                "NAME": "postgres",
                "CONN_MAX_AGE": None,
                "ENGINE": "django.db.backends.postgresql",
            }
        }
    )
    django.setup()

    def write(name):
        connection.cursor().execute("INSERT INTO items VALUES (%s)", [name])

    @transaction.atomic
    def import_row(name):
        with transaction.atomic():
            write(name)
        mail.enqueue(name)

elif LIBRARY == "sqlalchemy":
    import sqlalchemy
    from sqlalchemy import orm

    @orm.registry().mapped
    class Item:
        __tablename__ = "items"
        name = sqlalchemy.Column(sqlalchemy.Text, primary_key=True)

    session = orm.Session(sqlalchemy.create_engine(f"postgresql+{DRIVER}:///postgres"))

    def write(name):
        with session.begin():
            session.add(Item(name=name))
            session.flush()

    import_row = write


@app.task(queue="mail")
def mail(name):
    pass


@app.task
def load(number):
    try:
        for row in itertools.count():
            import_row(f"row {number} {row}")
    except SoftTimeLimit, Cancelled:
        write(f"cleanup {number}")
        raise


app.task(load.function, name="load briefly", soft_limit="300ms")


@app.task
def later(number):
    write(f"later {number}")
