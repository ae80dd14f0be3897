"""An editor's session in Wagtail's admin. long_wagtail.py runs it inside a new project."""

import os
import subprocess
import unittest

from django.contrib.auth.models import User
from django.db import connection
from django.test import Client
from wagtail import hooks
from wagtail.models import Page, Site

from raftnet.tasks.django import app
from tools.processes import wait_until

PAGES, LIMIT_S = 15, 300


class Session(unittest.TestCase):
    def post(self, path, title=None, publishes=True):
        form = {"title": title, "slug": title} if title else {}
        response = self.web.post(
            f"/admin/{path}", form | ({"action-publish": "1"} if publishes else {})
        )
        self.assertEqual(response.status_code, 302, path)

    def create(self, title, publishes=True):
        self.post(f"pages/add/home/homepage/{Site.objects.get().root_page_id}/", title, publishes)
        return Page.objects.get(title=title).id

    def check(self, titles):
        def is_empty():
            found = app.client.queue("default").describe()
            return not found.ready + found.delayed + found.leased

        wait_until(is_empty, LIMIT_S, "the tasks are done")
        self.assertEqual(app.client.queue("default.dead").inspect(100)[1], [])
        self.assertEqual(
            [page.title for title in titles for page in Page.objects.live().search(title)], titles
        )

    def runTest(self):
        self.web = Client()
        self.web.force_login(User.objects.create_superuser("editor"))
        first, renamed, drafts, later = (
            [f"{word}{number}" for number in range(PAGES)]
            for word in ("apple", "pear", "plum", "fig")
        )
        ids = list(map(self.create, first))
        self.check(first)
        for id, title in zip(ids, renamed):
            self.post(f"pages/{id}/edit/", title)
        self.post(
            "bulk/wagtailcore/page/publish/?"
            + "&".join(f"id={self.create(title, False)}" for title in drafts)
        )
        self.check(renamed + drafts)
        self.assertEqual(list(Page.objects.search(first[0])), [])

        subprocess.run(os.environ["RESTART_DATABASE"], shell=True, check=True)
        connection.close()
        list(map(self.create, later))
        self.check(later)
        if connection.settings_dict["ATOMIC_REQUESTS"]:
            self.check_rollback()

    def check_rollback(self):
        with app.testing() as cluster, self.assertLogs("django.request"):
            with hooks.register_temporarily("after_create_page", lambda *_: 1 / 0):
                self.assertRaises(ZeroDivisionError, self.create, "lost")
            self.assertEqual(cluster.client.queue("default").describe().delayed, 0)
            with self.assertNoLogs("raftnet"), self.assertNoLogs("django_tasks"):
                cluster.run("31d")
            self.assertEqual((cluster.done(), cluster.dead()), ([], []))
        self.assertFalse(Page.objects.filter(title="lost").exists())
