"""The actions on a whole queue."""

from tests.web.dashboard.tables.rows import Action

_NEVER = "0 0 29 2 *"


class _OfQueue(Action):
    def prepare(self):
        self.set_up()
        return f"queues/{self.path}"

    def set_up(self):
        """Give the queue its messages and settings."""

    def texts(self, queue=None):
        """Return the queue's messages in all states."""
        _, messages = (queue or self.queue).inspect(1_000, state="all")
        return sorted(each.message.decode() for each in messages)

    def setting(self, name):
        return self.queue.describe().settings[name]

    def add_subscriber(self):
        subscriber = self.client.queue(f"{self.subject}/subscriber")
        subscriber.subscribe(self.subject)
        self.test.addCleanup(subscriber.unsubscribe, self.subject)
        return subscriber

    def add_schedule(self):
        self.queue.schedule("leap", "x", cron=_NEVER)
        self.test.addCleanup(self.queue.unschedule, "leap")


class Enqueue(_OfQueue):
    name = "Enqueue"
    button = "text=Enqueue"
    is_for_shards = True

    def fill(self):
        self.page.type("textarea[name=message]", "für <b>\n2 ")
        self.page.type("input[name=delay]", " ")

    def check(self):
        self.notice("Enqueued message")
        (message,) = self.queue.peek(9)
        self.test.assertEqual(message.text, "für <b>\n2 ")
        self.notice(f"Enqueued message {message.id}.")

    def interfere(self):
        self.queue.configure(max_messages=1)
        self.queue.enqueue("first")

    def check_interfered(self):
        self.test.assertNotIn("Enqueued", self.notice("Failed: "))
        self.test.assertEqual(self.texts(), ["first"])


class Pause(_OfQueue):
    name = "Pause or unpause"
    button = "text=Pause"

    def check(self):
        self.notice("The queue was paused.")
        self.queue.enqueue("x")
        self.test.assertIsNone(self.queue.dequeue())
        self.page.click("text=Unpause")
        self.notice("The queue was unpaused.")
        self.test.assertEqual(self.queue.dequeue().text, "x")

    def interfere(self):
        self.add_subscriber()

    def check_interfered(self):
        self.test.assertNotIn("was paused", self.notice("is a topic, and a pause would not"))
        self.test.assertFalse(self.setting("paused"))
        self.page.sees("This is a topic")
        self.test.assertFalse(self.page.run("Boolean(document.querySelector('.pause'))"))


class Purge(_OfQueue):
    name = "Purge messages"
    button = "text=Purge messages"
    has_dialog = True
    is_for_shards = True

    def set_up(self):
        self.queue.enqueue("running")
        self.queue.lease(3_600)
        self.queue.enqueue("delayed", delay_s=3_600)
        self.queue.enqueue_batch(["ready"] * 16)
        self.queue.enqueue_batch(["head", "behind", "behind"], group="g")
        self.test.addCleanup(self.queue.purge, leased=True)

    def check(self):
        self.test.assertNotIn("Skipped", self.notice("Deleted 20 messages."))
        self.test.assertEqual(self.texts(), ["running"])

    def interfere(self):
        self.shows("dialog", "Purge 20 messages?")
        self.queue.lease(3_600)
        self.queue.enqueue_batch(["later"] * 10_000)
        self.shows(".figures", "10,016")

    def check_interfered(self):
        self.notice("Deleted 19 messages. Skipped 1")
        found = self.queue.describe()
        self.test.assertEqual((found.ready, found.leased, found.delayed), (10_000, 2, 0))


class Delete(_OfQueue):
    name = "Delete queue"
    button = "text=Delete queue"
    has_dialog = True

    def set_up(self):
        self.queue.configure(ttl="1h")

    def check(self):
        self.notice("The queue was deleted.")
        self.test.assertFalse(self.queue.describe().configured)
        self.page.wait("location.hash === '#/queues'")

    def interfere(self):
        self.shows("dialog", "These settings will be deleted: ttl 1h.")
        self.queue.configure(ttl="2h")

    def check_interfered(self):
        self.notice("Nothing was deleted")
        self.test.assertEqual(self.setting("ttl"), 7_200)


class DeleteSettings(_OfQueue):
    name = "Delete queue"
    button = "text=Delete settings"
    has_dialog = True

    def set_up(self):
        self.queue.configure(ttl="1h")
        self.queue.enqueue("x")
        self.queue.lease(3_600)[0].reject()
        self.test.addCleanup(self.client.queue(f"{self.subject}.dead").purge)
        self.add_subscriber()

    def check(self):
        self.notice("It remains, because it has 1 subscriber and 1 dead letter.")
        self.test.assertFalse(self.queue.describe().configured)
        self.page.sees("cannot be deleted while it has 1 subscriber and 1 dead letter.")
        self.page.wait_disabled("text=Delete queue")

    def interfere(self):
        self.shows("dialog", "remains with default settings, and keeps 1 subscriber and 1 dead")
        self.add_schedule()

    def check_interfered(self):
        self.notice("Nothing was deleted")
        self.test.assertEqual(self.setting("ttl"), 3_600)


class SaveSettings(_OfQueue):
    name = "Save settings"
    button = "text=Save settings"

    def reveal(self):
        self.page.click("text=Settings")

    def fill(self):
        self.page.type("#setting-dead-letter", f" {self.subject}/failed ")
        self.page.type("#setting-ttl", "90 ")

    def check(self):
        self.notice(f"Dead-letter queue: {self.subject}/failed. Time to live: 1m30s.")
        self.test.assertEqual(self.setting("dead_letter"), f"{self.subject}/failed")
        self.test.assertEqual(self.setting("ttl"), 90)

    def interfere(self):
        self.queue.configure(delivery_limit=3)

    def check_interfered(self):
        self.check()
        self.test.assertEqual(self.setting("delivery_limit"), 3)
