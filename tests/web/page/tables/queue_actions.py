"""The actions on a whole queue."""

from tests.web.page.tables.rows import Action


class Enqueue(Action):
    name = "Enqueue"
    button = "text=Enqueue"
    is_for_shards = True

    def prepare(self):
        return f"queues/{self.path}"

    def fill(self):
        self.page.type("textarea[name=message]", "für <b>")

    def check(self):
        self.notice("Enqueued message")
        (message,) = self.queue.peek(9)
        self.test.assertEqual(message.text, "für <b>")
        self.notice(f"Enqueued message {message.id}.")

    def interfere(self):
        self.queue.configure(max_messages=1)
        self.queue.enqueue("first")

    def check_interfered(self):
        self.test.assertNotIn("Enqueued", self.notice("Failed: "))
        self.test.assertEqual([each.text for each in self.queue.peek(9)], ["first"])
