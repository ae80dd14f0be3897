"""Django's backend and an App keep each other off the real cluster in their tests."""

from tests.environments.platforms.long_frameworks import ProjectCase

SETTINGS = """
TASKS = {"default": {"BACKEND": "raftnet.tasks.django.Backend", "OPTIONS": {"TIMEOUT": 60}}}
"""
TASKS = """
from django.tasks import task

@task
def mail(to): ...
"""
TEST = """
import asyncio, django
django.setup()
from raftnet import App, RaftnetError
from raftnet.tasks.django import app
from tasks import mail

shop = App("shop")
order = shop.task(name="order")(lambda: None)
audit = app.client.queue("audit")

with shop.testing() as cluster:
    mail.enqueue("ada")
    asyncio.run(mail.aenqueue("bob"))
    cluster.run()
    print([call.args for call in cluster.queued()])
    try:
        audit.enqueue("test")
    except RaftnetError:
        print("refused")

with app.testing() as cluster:
    order.enqueue()
    cluster.run()
    print(cluster.queued() == [order.bind()])
"""


class DjangoTest(ProjectCase):
    def test_nothing_reaches_the_real_cluster(self):
        self.write("settings.py", SETTINGS)
        self.write("tasks.py", TASKS)
        ended = self.python("-c", TEST, DJANGO_SETTINGS_MODULE="settings")
        self.assertEqual(ended.stdout.splitlines(), ["[['ada'], ['bob']]", "refused", "True"])
        self.assertEqual(self.client.queues(), [])
