"""No name can control the terminal, whichever command prints it. Pipes get every byte."""

import json
import unittest
from unittest import mock

from raftnet.client import Client
from tests.cli import commandlines
from tools.processes import LocalCluster

NAME = "a\x1b[2J\r\n\x7f\x9b\u202e\udcffz"
LISTINGS = (
    ["queues"],
    ["leases"],
    ["describe"],
    ["configure", "-q", "default"],
    ["inspect", "-q", NAME],
    ["inspect", "--state", "leased"],
    ["inspect", "-q", "failed"],
    ["subscriptions"],
    ["schedules"],
    ["kv", "list"],
    ["watch", "prefix", "a", "--from", "1", "--count", "1"],
    ["stats"],
    ["log"],
    ["request_log"],
    ["configure", "-q", "other", "--dead-letter", NAME],
    ["delete", "-q", "subscriber"],
)


class EscapingTest(commandlines.CommandLineCase):
    @classmethod
    def setUpClass(cls):
        (address,) = cls.enterClassContext(LocalCluster(1)).start().addresses
        cls.follower = mock.Mock(address=address)
        with Client(address) as client:
            default, named = client.queue(), client.queue(NAME)
            default.configure(dead_letter=NAME)
            default.enqueue("job")
            default.lease(600, consumer=NAME)
            named.configure(dead_letter="failed")
            named.enqueue("job")
            named.lease(600, consumer=NAME)[0].reject(NAME)
            named.enqueue(NAME, group=NAME)
            named.schedule(NAME, "x", cron="@yearly")
            client.queue("subscriber").subscribe(f"t{NAME}")
            client.kv_put(NAME, "line\nbreak\x1b[0m")

    def setUp(self):
        """Use the real node of the class instead of fake ones."""

    def assert_harmless(self, shown):
        self.assertIn("[2J", shown)
        self.assertNotRegex(shown, r"(?m)^\\(x|u00)7f")  # the name's line feed
        self.assertTrue(shown.replace("\n", "").replace("\t", "").isprintable(), shown)

    def test_every_listing(self):
        for words in LISTINGS:
            with self.subTest(words):
                self.assert_harmless(self.run_on_terminal(*words)[1])

    def test_json_keeps_its_value(self):
        for words in (
            ["queues", "--json"],
            ["kv", "list", "--json"],
            ["execute", json.dumps([{"get": NAME}])],
        ):
            with self.subTest(words):
                shown = self.run_on_terminal(*words)[1]
                self.assertTrue(shown[:-1].isprintable(), shown)
                self.assertEqual(
                    json.loads(shown.splitlines()[-1]), json.loads(self.run_words(*words)[1])
                )

    def test_the_prompt_and_its_errors(self):
        prompt, out = self.prompt()
        with mock.patch.object(out, "isatty", return_value=True):
            prompt.onecmd("leases")
        self.assert_harmless(out.getvalue().decode())
        prompt.onecmd("unschedule '\x1b[2J\x9b'")
        self.assert_harmless(prompt.stdout.getvalue())

    def test_a_pipe_gets_every_byte(self):
        for words in (["leases"], ["describe"], ["inspect", "-q", "failed"], ["kv", "list"]):
            self.assertIn(NAME, self.run_words(*words)[1])

    def test_a_value_that_the_user_asks_for_is_unchanged(self):
        self.assertEqual(self.run_on_terminal("kv", "get", NAME), (0, "line\nbreak\x1b[0m\n"))


if __name__ == "__main__":
    unittest.main()
