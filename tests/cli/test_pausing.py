"""The commands pause and unpause."""

from tests.cli.test_jobs import HOSTILE, JobsCase


class PauseTest(JobsCase):
    def test_it_stops_and_continues_deliveries(self):
        self.out("enqueue", "-q", "mail", "hello")
        self.assertNotIn("paused", self.out("describe", "-q", "mail"))
        self.assertEqual(self.document("pause", "-q", "mail"), {"paused": True, "changed": True})
        self.assertEqual(self.document("pause", "-q", "mail"), {"paused": True, "changed": False})
        self.assertIn("paused\tyes\nbound\tpaused\n", self.out("describe", "-q", "mail"))
        self.assertIs(self.document("configure", "-q", "mail")["paused"], True)
        status, err = self.run_on_terminal("dequeue", "-q", "mail")
        self.assertEqual(status, 3)
        self.assertIn("queue mail is paused", err)
        self.assertEqual(self.out("unpause", "-q", "mail"), "")
        self.assertEqual(self.out("dequeue", "-q", "mail"), "hello\n")
        self.assertEqual(self.out("configure", "-q", "mail", "--paused", "yes"), "paused\tyes\n")

    def test_it_says_what_it_does_not_stop(self):
        self.out("enqueue", "-q", "mail", "hello")
        self.out("dequeue", "-q", "mail", "--lease", "1m")
        self.assert_one_line(0, "in flight are not stopped: 1", "pause", "-q", "mail")
        self.out("subscribe", "-q", "mail", "news")
        self.out("subscribe", "-q", "news", "news")
        self.assert_one_line(0, "still copies its messages", "pause", "-q", "news")

    def test_a_topic_without_messages_of_its_own_is_refused(self):
        self.out("subscribe", "-q", "mail", "news")
        self.assert_one_line(1, "'news' is a topic", "pause", "-q", "news")
        self.assert_one_line(
            1, "pause its subscribers", "configure", "-q", "news", "--paused", "yes"
        )
        self.assertIs(self.document("configure", "-q", "news")["paused"], False)

    def test_a_topic_that_holds_a_message_can_be_paused(self):
        self.out("subscribe", "-q", "news", "news")
        self.out("subscribe", "-q", "mail", "news")
        self.out("enqueue", "-q", "news", "hello")
        self.out("unsubscribe", "-q", "news", "news")
        self.assert_one_line(0, "still copies its messages", "pause", "-q", "news")

    def test_a_paused_queue_becomes_a_topic(self):
        self.out("configure", "-q", "news", "--paused", "yes")
        self.out("subscribe", "-q", "mail", "news")
        self.assert_one_line(1, "is a topic", "pause", "-q", "news")
        self.out("configure", "-q", "news", "--paused", "yes", "--ttl", "1h")
        self.assertEqual(self.document("unpause", "-q", "news"), {"paused": False, "changed": True})

    def test_a_wrong_name_is_noticed(self):
        self.assert_one_line(0, "was not paused", "unpause", "-q", "mial")
        self.assertEqual(self.out("queues"), "")
        self.assert_one_line(0, "had no messages", "pause", "-q", "mial")
        self.assertTrue(self.run_words("unpause", "-q", HOSTILE)[2][:-1].isprintable())
