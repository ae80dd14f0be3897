"""The actions of the Keys view."""

import json

from raftnet import Client
from tests.web.dashboard.tables.rows import Action

VALUE = "textarea.value"


class _OnKey(Action):
    def shows_value(self, text):
        self.page.wait(f"document.querySelector('{VALUE}')?.value === {json.dumps(text)}")

    def stored(self):
        return self.client.kv_get(self.subject)

    def check_conflict(self):
        """The other client's value stays, and the editor shows both."""
        self.test.assertNotIn("Saved", self.notice("Not saved: another client changed the key."))
        self.test.assertEqual(self.stored().value, b"theirs")
        self.shows(".conflict", "theirs")
        self.shows_value(self.typed)
        self.page.click("text=Use theirs")
        self.shows_value("theirs")


class SaveKey(_OnKey):
    name = "Save key"
    button = "text=Save"
    is_for_shards = True
    typed = "a=1\nb=<ü>\n"

    def prepare(self):
        self.client.kv_put(self.subject, "\ufeffa=1\r\nb=2\r\n", ttl_s="1h")
        self.before = self.stored()
        return f"keys//{self.path}"

    def fill(self):
        self.shows_value("a=1\nb=2\n")
        self.shows(".editor", "TTL: expires in 59 min")
        self.page.type(VALUE, self.typed)
        self.clicked_ms = self.cluster_ms()

    def cluster_ms(self):
        with Client(self.test.cluster.addresses) as client:
            return client.statistics().numbers["replicated_ms"]

    def check(self):
        self.notice("Saved: version")
        saving_ms = self.cluster_ms() - self.clicked_ms
        saved = self.stored()
        self.notice(f"Saved: version {saved.version}.")
        self.test.assertEqual(saved.text, "\ufeffa=1\r\nb=<ü>\r\n")
        self.test.assertIn(saved.expires_ms - self.before.expires_ms, range(saving_ms + 1))

    def interfere(self):
        self.client.kv_put(self.subject, "theirs")

    def check_interfered(self):
        self.check_conflict()


class SaveNewKey(_OnKey):
    name = "Save key"
    button = "text=Save"
    typed = "für <b>\n"

    def prepare(self):
        return f"keys//{self.path}"

    def fill(self):
        self.page.type(VALUE, self.typed)

    def check(self):
        self.notice("Saved: version")
        self.test.assertEqual((self.stored().text, self.stored().expires_ms), (self.typed, 0))
        self.shows(".editor", "9 bytes. No TTL.")

    def interfere(self):
        self.client.kv_put(self.subject, "theirs")

    def check_interfered(self):
        self.check_conflict()


class DeleteKey(_OnKey):
    name = "Delete key"
    button = "text=Delete"
    has_dialog = True
    is_for_shards = True

    def prepare(self):
        self.client.kv_put(self.subject, "seen")
        return f"keys//{self.path}"

    def check(self):
        self.notice("The key was deleted.")
        self.test.assertIsNone(self.stored())

    def interfere(self):
        self.client.kv_put(self.subject, "unseen")
        self.shows_value("unseen")

    def check_interfered(self):
        self.notice("Not deleted: another client changed the key.")
        self.test.assertEqual(self.stored().value, b"unseen")
