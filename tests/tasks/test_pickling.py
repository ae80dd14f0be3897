"""Copying and pickling tasks and jobs, and sending them to process pools."""

import copy
import multiprocessing
import pickle
import unittest
from decimal import Decimal
from unittest import mock

from raftnet.client import AsyncClient, Client
from raftnet.tasks import App, TaskJob
from tests.workers.pools import LIMIT_S, ProgramCase

TOKEN = "5e" * 24
URL = f"raftnet://shop.{TOKEN}@127.0.0.1:1/{'0' * 32}"  # nothing connects to it


def create_app():
    return App("shop", URL)


app = create_app()
other_app = App("shop", URL)
hidden_apps = [create_app()]


@app.task
def price(cents: int) -> Decimal:
    return Decimal(cents) / 100


@app.task(name="shop.mail", queue="shop/mail")
async def mail() -> None:
    pass


class Reports:
    @staticmethod
    @app.task
    def daily() -> None:
        pass


assigned = app.task(name="assigned")(lambda: None)
same_name = hidden_apps[0].task(name="price")(price.function)

PROGRAM = """
import multiprocessing, sys
from concurrent.futures import ProcessPoolExecutor
from decimal import Decimal
from raftnet import App

app = App("shop")

@app.task(name="shop.price")
def price(cents: int) -> Decimal:
    return Decimal(cents) / 100

def wait_for(job):
    return job.result(0)

if __name__ == "__main__":
    jobs = []
    for method in sys.argv[1:]:
        with ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:
            jobs.append(pool.submit(price.using(priority=1).enqueue, 250).result())
            app.client.work(app, processes=1, burst=True)
            print(*pool.map(price, [1, 2]), repr(jobs[-1].result(0)),
                  repr(pool.submit(wait_for, jobs[-1]).result()))
"""


def round_trip(value):
    return pickle.loads(pickle.dumps(value))


class PicklingTest(unittest.TestCase):
    def test_a_task_is_found_by_its_name(self):
        for task in price, mail, Reports.daily, assigned, same_name:
            self.assertIs(round_trip(task), task)

    def test_the_options_of_using_are_kept_and_leave_the_task_unchanged(self):
        urgent = mail.using(priority=7, headers={"user": "ada"})
        for duplicate in round_trip, copy.copy, copy.deepcopy:
            other = duplicate(urgent)
            self.assertEqual(
                (type(other), other.app, other.options), (type(mail), app, urgent.options)
            )
        self.assertNotIn("priority", mail.options)

    def test_a_job_keeps_its_queue_and_the_type_of_its_result(self):
        with app.testing(eager=True):
            app.configure("shop/other")
            job = price.using(queue="shop/other").enqueue(250)
            other = round_trip(job)
            self.assertEqual((other, repr(other.result(0))), (job, "Decimal('2.5')"))

    def test_a_job_keeps_the_app_that_has_enqueued_it(self):
        with other_app.testing():
            (job,) = other_app.enqueue([price.bind(1)])
            other = round_trip(job)
            self.assertEqual((other.state(), other._signature), ("pending", job._signature))
            without_task = TaskJob("shop", job.id, other_app, None)
            self.assertEqual(round_trip(without_task).state(), "pending")

    def test_no_pickle_has_the_token(self):
        (credential,) = app.client.endpoint.credentials
        for value in app, price, mail.using(delay=1), price.job(1), same_name.job(1), price.enqueue:
            for protocol in range(pickle.HIGHEST_PROTOCOL + 1):
                data = pickle.dumps(value, protocol)
                self.assertNotIn(TOKEN.encode(), data)
                self.assertNotIn(type(credential).__name__.encode(), data)
        self.assertIn(TOKEN.encode(), pickle.dumps(app.client.endpoint))

    def test_a_local_task_and_its_job_can_be_copied_but_not_pickled(self):
        @create_app().task
        def local() -> None:
            pass

        for value in local, local.job(1):
            self.assertEqual(repr(copy.deepcopy(value)), repr(value))
            self.assertEqual(repr(copy.copy(value)), repr(value))
            with self.assertRaisesRegex(TypeError, "^cannot pickle the task local .*top level.*$"):
                pickle.dumps(value)

    def test_a_receiver_without_the_task_says_what_to_do(self):
        data = pickle.dumps(price)
        with (
            mock.patch.dict(globals(), price=None),
            self.assertRaisesRegex(AttributeError, "no task .*price: define it at the top"),
        ):
            pickle.loads(data)

    def test_the_job_of_a_client_can_be_copied_but_not_pickled(self):
        for client in self.enterContext(Client(URL)), AsyncClient(URL):
            job = client.queue("shop").job(7)
            self.assertEqual((copy.copy(job).id, copy.deepcopy(job).id), (7, 7))
            with self.assertRaisesRegex(TypeError, r"^cannot pickle .*queue\.job\(id\).*$"):
                pickle.dumps(job)


class ProcessPoolTest(ProgramCase):
    def test_the_tasks_and_jobs_of_a_script_go_to_a_pool_and_back(self):
        methods = {"fork", "spawn"} & set(multiprocessing.get_all_start_methods())
        (self.folder / "script.py").write_text(PROGRAM)
        output, errors = self.program("script.py", *sorted(methods)).communicate(timeout=LIMIT_S)
        self.assertEqual(output, "0.01 0.02 Decimal('2.5') Decimal('2.5')\n" * len(methods), errors)
