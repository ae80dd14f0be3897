"""The tasks of `long_databases.py --below`: imports below Django's managers and signals."""

import contextlib
import itertools
import sys
import traceback

from django.db import connection, models, transaction

from raftnet import Cancelled, SoftTimeLimit
from raftnet.workers.job import callbacks
from tests.tasks.databasetasks import app, import_row, mail

callbacks._PATIENCE_S = 600  # so that no result depends on the speed of the machine


def _row_names(number):
    return (f"row {number} {row}" for row in itertools.count())


class Rows(models.QuerySet):
    def load(self, number):
        for name in _row_names(number):
            self.create(name=name)
            mail.enqueue(name)


class Row(models.Model):
    name = models.TextField(primary_key=True)
    objects = Rows.as_manager()

    class Meta:
        app_label = "shop"
        db_table = "items"


class Batch(Row):
    class Meta:
        app_label = "shop"
        proxy = True

    def save(self, **_):
        for name in _row_names(self.name):
            import_row(name)


class Order(Row):
    class Meta:
        app_label = "shop"
        proxy = True


def confirm(instance, **_):
    for _query in range(8):
        Row.objects.filter(name=instance.name).exists()
    with transaction.atomic():
        Row.objects.filter(name=instance.name).exists()
        mail.enqueue(instance.name)


models.signals.post_save.connect(confirm, Order)


def _create_orders(number, around_each):
    for name in _row_names(number):
        with around_each():
            Order.objects.create(name=name)


_IMPORTS = {
    "create": lambda number: Batch.objects.create(name=number),
    "manager": Row.objects.load,
    "post_save": lambda number: _create_orders(number, transaction.atomic),
    "post_save-autocommit": lambda number: _create_orders(number, contextlib.nullcontext),
}


@app.task
def load_below(number, place):
    """Import rows until a stop arrives. Then write how many queries it was late, and where."""
    late_queries = []

    def count(execute, sql, *arguments):
        is_signalled = sys.getprofile() is not None  # see interrupting.py
        if is_signalled and "SAVEPOINT" not in sql:
            late_queries.append(sql)
        return execute(sql, *arguments)

    try:
        with connection.execute_wrapper(count):
            _IMPORTS[place](number)
    except (SoftTimeLimit, Cancelled) as error:
        functions = {frame.f_code.co_name for frame, _ in traceback.walk_tb(error.__traceback__)}
        is_below = "manager_method" in functions
        Row.objects.create(name=f"arrival {number} {len(late_queries)} {is_below}")
        Row.objects.create(name=f"cleanup {number}")
        raise


app.task(load_below.function, name="load_below briefly", soft_limit="300ms")
