"""The recipe of tasks/flask-fastapi.md for Flask and SQLAlchemy, with the real libraries.

python -m unittest tests.tasks.long_flask
"""

import unittest

from tests.environments.platforms.long_frameworks import WORK, ProjectCase
from tests.support import blocks

PROJECT = """
import os
from flask import Flask
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy.orm import Mapped, mapped_column

site = Flask(__name__)
site.config["SQLALCHEMY_DATABASE_URI"] = "sqlite:///" + os.path.abspath("site.db")
db = SQLAlchemy(site)

class User(db.Model):
    id: Mapped[int] = mapped_column(primary_key=True)
    address: Mapped[str] = mapped_column(unique=True)

def send_mail(address: str) -> None:
    print("mail to", address, flush=True)
"""
# These tasks leave their session unusable.
BREAKING = """
from signups import app
lazy from project import User, db

@app.task
def add_twice() -> None:
    db.session.add_all([User(address="twin"), User(address="twin")])
    db.session.flush()

@app.task
def lose_connection() -> None:
    db.session.connection().connection.dbapi_connection.close()
    db.session.get(User, 1)
"""
SIGN_UPS = """
from breaking import add_twice, lose_connection
from project import db, site

with site.app_context():
    db.create_all()
web = site.test_client()
assert web.post("/users/ada").status_code == 201
add_twice.enqueue()
assert web.post("/users/bob").status_code == 201
lose_connection.enqueue()
assert web.post("/users/eve").status_code == 201
"""
# An eager job runs at its enqueue, and has its own connection. So it fails if it is too early.
TRANSACTIONS = """
from project import User, db, site
from signups import app, enqueue_on_commit, welcome

def add(address):
    user = User(address=address)
    db.session.add(user)
    db.session.flush()
    enqueue_on_commit(welcome.bind(user.id))

with app.testing(eager=True), site.app_context():
    db.create_all()
    add("rolled back")
    db.session.rollback()
    add("closed")
    db.session.close()

    add("first")
    with db.session.begin_nested():
        add("released")
    savepoint = db.session.begin_nested()
    with db.session.begin_nested():
        add("inside a savepoint that is rolled back")
    savepoint.rollback()
    db.session.begin_nested()
    add("inside an open savepoint")
    print("commit")
    db.session.commit()
    print("empty commit")
    db.session.commit()

    enqueue_on_commit(welcome.bind(1))
    print("commit without a query")
    db.session.commit()
"""


class FlaskTest(ProjectCase):
    def setUp(self):
        (recipe,) = (
            block.text
            for block in blocks.read("raftnet/docs/tasks/flask-fastapi.md")
            if block.text.startswith("# signups.py")
        )
        self.write("signups.py", recipe)
        self.write("project.py", PROJECT)
        self.write("breaking.py", BREAKING)
        (self.folder / "site.db").unlink(missing_ok=True)

    def test_a_broken_session_does_not_reach_the_next_job_of_its_process(self):
        self.python("-c", SIGN_UPS)
        pool = self.python(*WORK, "breaking:app", "--processes", "1", "--burst")
        mails = [line for line in pool.stdout.splitlines() if line.startswith("mail to")]
        self.assertEqual(mails, ["mail to ada", "mail to bob", "mail to eve"], pool.stderr)
        self.assertEqual(self.client.queue("signups.dead").size().messages, 2)
        self.assertIn("IntegrityError", pool.stderr)
        self.assertIn("closed database", pool.stderr)

    def test_a_call_is_enqueued_once_and_only_after_its_commit(self):
        self.assertEqual(
            self.python("-c", TRANSACTIONS).stdout.splitlines(),
            [
                "commit",
                "mail to first",
                "mail to released",
                "mail to inside an open savepoint",
                "empty commit",
                "commit without a query",
                "mail to first",
            ],
        )


if __name__ == "__main__":
    unittest.main()
