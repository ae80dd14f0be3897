"""A Django site on two PostgreSQL databases, whose requests end in every way (long_requests.py).

`main` sends it requests, and prints `NUMBER FATE` for each when that has ended. A process that is
killed during a request is replaced. The program's arguments are a seed, the number of requests, and
the process id of the only node.
"""

import contextlib
import functools
import itertools
import os
import random
import signal
import sys
from typing import TYPE_CHECKING

if os.environ["DATABASE_DRIVER"] == "psycopg2":
    sys.modules["psycopg"] = None

import django
from asgiref.sync import async_to_sync
from django.conf import settings
from django.core.handlers.wsgi import WSGIHandler
from django.db import DatabaseError, OperationalError, connections, transaction
from django.http import HttpResponse
from django.tasks import task
from django.test import RequestFactory
from django.urls import path

from raftnet import App
from raftnet.client import NoAnswerError
from raftnet.tasks.delivery import uncommitted
from raftnet.tasks.django import app
from tools.processes import wait_until

if TYPE_CHECKING:
    from django.http import HttpRequest

MODULE = "tests.tasks.requestsite"
WAIT_S = 120
_DATABASE = {
    "ENGINE": "django.db.backends.postgresql",
    "ATOMIC_REQUESTS": True,
    "CONN_MAX_AGE": None,
}
settings.configure(
    ALLOWED_HOSTS=["*"],
    # A request commits "default" first.
    DATABASES={"default": _DATABASE | {"NAME": "shop"}, "ledger": _DATABASE | {"NAME": "ledger"}},
    LOGGING={"version": 1, "loggers": {"django": {"level": "CRITICAL"}, "raftnet": {"level": 50}}},
    ROOT_URLCONF=MODULE,
    SECRET_KEY="test",
    TASKS={
        "default": {"BACKEND": "raftnet.tasks.django.Backend", "OPTIONS": {"MODULES": [MODULE]}}
    },
)
django.setup()

impatient = App(timeout_s=1)


def end_holds():
    """In a pool, let every held call that arrives count as an hour old."""
    uncommitted.HOLD_S = 0


def sql(text, *parameters, using="default"):
    with connections[using].cursor() as cursor:
        cursor.execute(text, parameters)


def _note_run(number):
    sql("INSERT INTO runs SELECT %s, EXISTS (SELECT FROM orders WHERE number = %s)", number, number)


@task
def confirm(number: int) -> None:
    _note_run(number)


@app.task(name="ship")
def ship(number: int) -> None:
    _note_run(number)


_WAYS = [
    confirm.enqueue,
    async_to_sync(confirm.aenqueue),
    ship.enqueue,
    async_to_sync(ship.aenqueue),
]

# --- The fates of a request. Each gets `order`, which writes a row and enqueues its task.


def commit(order):
    order()


def fail(order):
    order()
    raise ValueError


def mark_for_rollback(order):
    order()
    transaction.set_rollback(True)


def keep_savepoint(order):
    with transaction.atomic():
        order()
    with contextlib.suppress(ValueError), transaction.atomic():
        raise ValueError


def roll_back_savepoint(order):
    with contextlib.suppress(ValueError), transaction.atomic():
        fail(order)


def roll_back_own_savepoint(order):
    savepoint = connections["default"].savepoint()
    order()
    transaction.savepoint_rollback(savepoint)


def have_commit_refused(order):
    order()
    sql("INSERT INTO traps VALUES ('refuse')")


def catch_error_of_query(order):
    """PostgreSQL then answers the COMMIT with a rollback, and Django raises no error."""
    order()
    with contextlib.suppress(DatabaseError):
        sql("SELECT 1 / 0")


def lose_connection(order):
    order()
    sql("SELECT pg_terminate_backend(pg_backend_pid())")


def lose_commit(order):
    order()
    sql("INSERT INTO traps VALUES ('disconnect')")


def lose_reply_to_commit(order):
    connection = connections["default"]

    def commit_and_disconnect():
        del connection._commit
        connection._commit()
        connection.connection.close()
        raise OperationalError

    order()
    connection._commit = commit_and_disconnect


def have_second_commit_refused(order):
    order()
    sql("INSERT INTO traps VALUES ('refuse')", using="ledger")


def commit_in_outage(order):
    order()
    os.kill(int(sys.argv[3]), signal.SIGSTOP)


def fail_in_outage(order):
    commit_in_outage(order)
    raise ValueError


_OUTAGES = [commit_in_outage, fail_in_outage]
_FATES = [
    commit,
    fail,
    mark_for_rollback,
    keep_savepoint,
    roll_back_savepoint,
    roll_back_own_savepoint,
    have_commit_refused,
    catch_error_of_query,
    lose_connection,
    lose_commit,
    lose_reply_to_commit,
    have_second_commit_refused,
]
_OUTAGE_EVERY = 50  # requests
_CALLS_MAX = 2000  # about the function calls of a request, one of which a kill interrupts


def _view(request: HttpRequest) -> HttpResponse:
    def order():
        sql("INSERT INTO orders VALUES (%s)", number)
        enqueue(number)

    number, fate, enqueue = request.META["plan"]
    fate(order)
    return HttpResponse()


urlpatterns = [path("", _view)]


def _send(number, fate, enqueue):
    environ = RequestFactory().get("/", plan=(number, fate, enqueue)).environ
    WSGIHandler()(environ, lambda *_: None).close()


def _send_in_outage(number, fate):
    """Return the name of the fate, once the process has told the cluster the outcome."""
    jobs = []
    _send(number, fate, lambda _: jobs.extend(impatient.enqueue([ship.bind(number)])))
    os.kill(int(sys.argv[3]), signal.SIGCONT)
    if not jobs:  # the machine was so busy that the enqueue itself has timed out
        return "lose_enqueue"

    def is_settled():
        with contextlib.suppress(NoAnswerError):
            return jobs[0].state() != "pending"

    wait_until(is_settled, WAIT_S, "the outcome has arrived")
    return fate.__name__


def _kill_at(call_number, calls, _frame, event, _argument):
    if event == "call" and next(calls) == call_number:
        os.kill(os.getpid(), signal.SIGKILL)


def _serve(seed, numbers, progress):
    for number in numbers:
        os.write(progress, b"%d\n" % number)
        chance = random.Random(f"{seed} {number}")
        if number % _OUTAGE_EVERY == 0:
            name = _send_in_outage(number, _OUTAGES[number // _OUTAGE_EVERY % 2])
        else:
            fate = chance.choice([commit] * 3 + _FATES)
            name = fate.__name__
            if chance.random() < 0.25:
                call_number = chance.randrange(_CALLS_MAX)
                sys.setprofile(functools.partial(_kill_at, call_number, itertools.count()))
            _send(number, fate, chance.choice(_WAYS))
            sys.setprofile(None)
        print(number, name, flush=True)


def main():
    seed, count = int(sys.argv[1]), int(sys.argv[2])
    first = 1
    while first <= count:
        reader, writer = os.pipe()
        pid = os.fork()
        if pid == 0:
            _serve(seed, range(first, count + 1), writer)
            os._exit(0)
        os.close(writer)
        with open(reader) as progress:
            last = int(progress.readlines()[-1])
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        assert status in (0, -signal.SIGKILL), status
        if status:
            print(last, "die", flush=True)
        first = last + 1
