"""Calls a function from below Django's own code, as a project's managers and handlers do."""

from django.db import connection, models
from django.db.models.signals import post_save as post_save_signal


class Rows(models.QuerySet):
    def call(self, function):
        self.count()
        return function()


class Row(models.Model):
    objects = Rows.as_manager()

    class Meta:
        app_label = "shop"

    def __init__(self, *values, function=None, **fields):
        super().__init__(*values, **fields)
        self.function = function


def manager(function):
    _create_table()
    return Row.objects.call(function)


def post_save(function):
    _create_table()
    return Row.objects.create(function=function).result


def _handle_save(instance, **_):
    instance.result = instance.function()


def _create_table():
    """Each thread has its own database in memory."""
    with connection.cursor() as cursor:
        cursor.execute("CREATE TABLE IF NOT EXISTS shop_row (id integer PRIMARY KEY)")


post_save_signal.connect(_handle_save, sender=Row)
