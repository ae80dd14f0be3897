"""The nginx lines of operating/web.md, in a real nginx on loopback, with and without a path
prefix, and with TLS for SQS.

`python3 -m unittest tests.web.long_behind_nginx`, with nginx and chromium on the PATH; .ci/run does
that.
"""

import contextlib
import http.client
import re
import ssl
import subprocess
import tempfile
import unittest
from pathlib import Path

from raftnet.client import Client
from raftnet.config import MachineConfig
from raftnet.localcluster.processes import ROOT, free_ports, port_is_taken, wait_until
from raftnet.web.certificates import load_context
from tests.support.secretfiles import secret_file
from tests.web.dashboard.browser import Browser
from tests.web.dashboard.whole import Whole
from tests.web.sqs.awsvariables import aws_variables
from tests.web.sqs.serving import Served
from tests.web.sqs.signing import Peer

WAIT_S = 60
NAME = "queue.example.com"  # only sent as a header
BLOCKS = [
    block
    for block in re.findall(
        r"(?ms)^```text\n(.*?)^```$",
        Path(ROOT, "raftnet/docs/operating/web.md").read_text("utf-8"),
    )
    if "proxy_pass" in block
]
CONFIG = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    server {
        listen 127.0.0.1:%d %s;
        %s
    }
}
"""


def start_nginx(
    case: type[unittest.TestCase],
    folder: str,
    lines: str,
    web_address: str,
    listen_options: str = "",
) -> int:
    """Run nginx in the folder until the tests of the class end, and return its port."""
    (port,) = free_ports(1)
    lines = lines.replace("127.0.0.1:8080", web_address)
    Path(folder, "nginx.conf").write_text(CONFIG % (port, listen_options, lines), "utf-8")
    nginx = subprocess.Popen(["nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"])
    case.addClassCleanup(nginx.wait, WAIT_S)
    case.addClassCleanup(nginx.terminate)
    wait_until(lambda: port_is_taken(f"127.0.0.1:{port}"), WAIT_S, "nginx listens")
    return port


class RootTest(unittest.TestCase):
    """raftnet has the whole site."""

    prefix = ""

    @classmethod
    def lines(cls) -> str:
        """Return the manual's lines for the server block."""
        return BLOCKS[0]

    @classmethod
    def setUpClass(cls):
        cls.whole = cls.enterClassContext(Whole(1, "--allowed-host", NAME))
        cls.client = cls.whole.client
        folder = cls.enterClassContext(tempfile.TemporaryDirectory())
        cls.port = start_nginx(cls, folder, cls.lines(), cls.whole.address)

    def open(self, method: str, path: str, body: bytes | None = None, **headers: str):
        """Send a request through nginx, and return the response, not yet read."""
        connection = self.enterContext(
            contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=WAIT_S))
        )
        connection.request(method, self.prefix + path, body, {"Host": NAME} | headers)
        return self.enterContext(connection.getresponse())

    def test_the_largest_body(self):
        body = (b"x" * (2**19 - 1) + b"\n") * 32
        self.assertEqual(len(body), 16 * 2**20)
        self.assertEqual(self.open("POST", "/queues/large?lines", body).status, 201)
        self.assertEqual(self.client.queue("large").size().messages, 32)

    def test_the_proxy_outlasts_the_longest_wait(self):
        count, unit = re.search(r"proxy_read_timeout (\d+)([smh]);", self.lines()).groups()
        self.assertGreater(
            int(count) * {"s": 1, "m": 60, "h": 3_600}[unit] * 1_000, MachineConfig().wait_ms_max
        )

    def test_an_encoded_slash_purges_no_other_queue(self):
        self.client.queue("jobs").enqueue("kept")
        self.assertEqual(self.open("DELETE", "/queues/jobs%2Fmessages").status, 404)
        self.assertEqual(self.client.queue("jobs").size().messages, 1)

    def test_names_and_queries_arrive_unchanged(self):
        for path, name in (
            ("a%2Fb", "a/b"),
            ("a%2F..%2Fb", "a/../b"),
            ("a%252Fb", "a%2Fb"),
            ("a%3Fb%20%C3%A9+", "a?b \u00e9+"),
            ("a%0D%0Ab", "a\r\nb"),
        ):
            with self.subTest(name):
                self.assertEqual(self.open("POST", f"/queues/{path}?lines", b"1\n2\n").status, 201)
                self.assertEqual(self.client.queue(name).size().messages, 2)

    def test_a_stream_is_passed_on_at_once(self):
        self.assertLess(self.open("PUT", "/kv/watched", b"first").status, 300)
        stream = self.open("GET", "/watch?key=watched")
        self.assertTrue(any(b"first" in line for line in stream))
        self.assertLess(self.open("PUT", "/kv/watched", b"second").status, 300)
        self.assertTrue(any(b"second" in line for line in stream))

    def test_the_guard_sees_host_and_origin(self):
        for headers, status in (
            ({"Origin": f"https://{NAME}"}, 201),
            ({"Origin": "https://other.example"}, 403),
            ({"Host": "other.example"}, 403),
        ):
            with self.subTest(headers):
                self.assertEqual(
                    self.open("POST", "/queues/guarded", b"x", **headers).status, status
                )
        self.assertEqual(self.client.queue("guarded").size().messages, 1)

    def test_the_dashboard(self):
        url = f"http://127.0.0.1:{self.port}{self.prefix}"
        with Browser() as browser:
            page = browser.open()
            page.watch_network()
            page.go(url)
            page.sees("All is well.")
            page.run("location.hash = '#/queues'")
            page.type("form input[name=queue]", "from/page")
            page.press("Enter")
            page.type("textarea[name=message]", "hello")
            page.click("text=Enqueue")
            page.sees("Enqueued message")
            self.assertEqual(page.errors, [])
            self.assertEqual([each for each in page.requests if f" {url}" not in each], [])
        self.assertEqual([each.text for each in self.client.queue("from/page").peek()], ["hello"])


class PrefixTest(RootTest):
    """raftnet is under /raftnet/."""

    prefix = "/raftnet"

    @classmethod
    def lines(cls) -> str:
        return BLOCKS[0].partition("location")[0] + BLOCKS[1]

    def test_a_path_that_only_decodes_to_the_prefix_is_refused(self):
        self.assertEqual(self.open("GET", "%2Fhealthz").status, 400)


class SqsOverTlsTest(unittest.TestCase):
    """nginx terminates TLS for a secured web process, on a port other than 443."""

    @classmethod
    def setUpClass(cls):
        cls.served = cls.enterClassContext(Served(1, secret=secret_file()))
        folder = cls.enterClassContext(tempfile.TemporaryDirectory())
        load_context(folder, "127.0.0.1", [], lambda _: None)  # creates the two files
        cls.context = ssl.create_default_context(cafile=Path(folder, "cert.pem"))
        tls = "ssl_protocols TLSv1.3; ssl_certificate cert.pem; ssl_certificate_key key.pem;\n"
        cls.port = start_nginx(cls, folder, tls + BLOCKS[0], cls.served.web.address, "ssl")

    def test_a_signed_call_is_accepted_and_the_queue_url_leads_to_the_proxy(self):
        with Client(self.served.cluster.endpoint) as client:
            client.create_token("shop")
        keys, address = aws_variables(self.served, "shop"), f"127.0.0.1:{self.port}"
        peer = Peer(
            address, keys["AWS_ACCESS_KEY_ID"] + keys["AWS_SECRET_ACCESS_KEY"], self.context
        )
        self.addCleanup(peer.http.close)
        self.assertEqual(
            peer.ok("CreateQueue", QueueName="jobs"),
            {"QueueUrl": f"https://{address}/000000000000/jobs"},
        )


if __name__ == "__main__":
    unittest.main()
