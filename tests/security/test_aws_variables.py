"""`raftnet token url NAME --aws ENDPOINT` prints a token as the environment of an AWS SDK."""

import json
import re
import subprocess
import unittest
from unittest import mock

from raftnet.client import Client
from raftnet.security.credentials import format_url
from tests.security.test_commandline import run
from tests.support.secretfiles import secret, secret_file


class AwsVariablesTest(unittest.TestCase):
    """The token is looked up without a node. tests/web/sqs/test_refusals.py uses a real one."""

    def setUp(self):
        credential = secret().credential("shop", 7)
        self.url, self.secret_key = format_url(["127.0.0.1:1"], credential), credential.token[-32:]
        self.enterContext(mock.patch.object(Client, "token_url", return_value=self.url))

    def printed(self, endpoint, *more):
        return run("token", "url", "shop", f"--aws={endpoint}", "--secret", secret_file(), *more)

    def variables(self, endpoint):
        return {
            "AWS_ENDPOINT_URL": endpoint,
            "AWS_ACCESS_KEY_ID": "shop.0000000000000007",
            "AWS_SECRET_ACCESS_KEY": self.secret_key,
            "AWS_DEFAULT_REGION": "local",
            "AWS_REGION": "local",
        }

    def test_a_shell_reads_the_lines_as_an_env_file_does(self):
        for endpoint in ("http://localhost:8080", "https://[::1]:65535/", "https://q_1.test/a-b/c"):
            lines = [f"{name}={value}" for name, value in self.variables(endpoint).items()]
            status, out, err = self.printed(endpoint)
            self.assertEqual((status, out.splitlines(), err), (0, lines, ""))
            exported = subprocess.run(
                ["/bin/sh", "-c", "export $(cat); export -p"],
                input=out,
                env={"PATH": "/usr/bin:/bin"},
                text=True,
                check=True,
                capture_output=True,
            ).stdout
            self.assertLessEqual(set(lines), set(re.sub("['\"]", "", exported).split()))

    def test_a_pasted_secret_key_is_hidden_in_errors(self):
        for text in (
            self.printed("http://h")[1],
            self.printed("http://h", "--json")[1],
            f"aws_secret_access_key = {self.secret_key}",
            f"shop.0000000000000007:{self.secret_key}",
            f"sqs://shop.0000000000000007:{self.secret_key}@localhost:8080",
        ):
            status, _, err = run("size", *text.split())
            self.assertEqual(status, 2)
            self.assertIn("***", err)
            self.assertNotIn(self.secret_key[8:16], err)

    def test_json(self):
        self.assertEqual(
            json.loads(self.printed("http://h", "--json")[1]), self.variables("http://h")
        )

    def test_a_wrong_endpoint_gets_one_line_without_a_key(self):
        for endpoint in (
            "",
            "localhost:8080",
            "ftp://h",
            "http://",
            "http://h:0",
            "http://h:65536",
            "http://h:",
            "http://h\n",
            "http://h/a b",
            "http://h;id",
            "http://$HOST",
            "http://h/`id`",
            "http://h/*",
            "http://h/?a&b",
            "http://h/#",
            "http://h/~",
            "http://h/'",
            "http://\u212a",
            "http://h:\u0668",
            self.url,
            self.secret_key,
            f"http://shop:{self.secret_key}@h",
        ):
            with self.subTest(endpoint):
                status, out, err = self.printed(endpoint)
                self.assertEqual((status, out, err.count("\n")), (2, "", 1))
                self.assertIn("such as http://localhost:8080", err)
                self.assertNotIn(self.secret_key[8:16], err)


if __name__ == "__main__":
    unittest.main()
