"""The programs of the manual's pages about tasks, with FastAPI in uvicorn, pytest and more.

tests/project/documents/test_pages.py types these pages too, but it only saves the files that need a
library or pytest. This module runs those files.

python -m unittest tests.tasks.long_manual
"""

import re
import signal
import socketserver
import subprocess
import sys
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.environments.platforms.long_frameworks import LIMIT_S, WORK, ProjectCase
from tests.project.documents import left_out
from tests.support import blocks
from tools.processes import HOST, free_ports, port_is_taken, wait_until

PAGES = (
    "basics",
    "cancelling",
    "flask-fastapi",
    "hooks",
    "schedules",
    "testing",
    "unique",
    "values",
    "workflows",
)
BLOCKS = [block for name in PAGES for block in blocks.read(f"raftnet/docs/tasks/{name}.md")]
FILES = {name[1]: block.text for block in BLOCKS if (name := re.match(r"# (\w+\.py)", block.text))}
LOGINS = {
    "PASSWORDS": '{"ada@example.com": "a", "bob@example.com": "b"}',
    "WEBHOOK_SECRET": "right",
}
# Tests for pytest that the pages only describe.
FILES["test_shop.py"] = """\
# test_shop.py
from unittest.mock import MagicMock, patch
from fastapi.testclient import TestClient
from PIL import Image
from shop import api, app, thumbnail

def test_an_order_is_mailed_although_the_first_attempt_fails(monkeypatch):
    monkeypatch.setenv("PASSWORDS", '{"ada@example.com": "a", "bob@example.com": "b"}')
    with (app.testing() as cluster, TestClient(api) as web, patch("httpx.get") as get,
          patch("smtplib.SMTP", side_effect=[OSError, smtp := MagicMock()])):
        get().raise_for_status().text = "1.10"
        id = web.post("/orders", json=[1, 2, 3], auth=("ada@example.com", "a")).json()
        cluster.run("1m", raises=False)
        assert web.get(f"/orders/{id}", auth=("ada@example.com", "a")).json() == "3.30"
        assert web.get(f"/orders/{id}", auth=("bob@example.com", "b")).status_code == 404
        assert "Total: 3.30" in smtp.__enter__().sendmail.call_args.args[2]

def test_thumbnail(tmp_path):
    Image.new("RGB", (800, 400)).save(tmp_path / "cat.png")
    assert Image.open(thumbnail(tmp_path / "cat.png")).size == (200, 100)
"""
FILES["test_trial_billing.py"] = """\
# test_trial_billing.py
from raftnet import App
from trials import app

billing = App("billing")

@billing.task
def charge(customer: str) -> None: ...

def test_a_charge_is_only_queued():
    with app.testing() as cluster:
        charge.enqueue("ada")
        cluster.run()
        assert cluster.queued() == [charge.bind("ada")]

def test_a_charge_runs():
    with app.testing(), billing.testing() as billing_cluster:
        charge.enqueue("ada")
        billing_cluster.run()
        assert billing_cluster.done() == [charge.bind("ada")]
"""
ORDER = """
import httpx, pathlib, shop, sys
from PIL import Image
Image.new("RGB", (400, 800)).save("cat.png")
print(repr(shop.thumbnail.enqueue(pathlib.Path("cat.png")).result(100)))
with httpx.Client(base_url=sys.argv[1], timeout=100, auth=("ada@example.com", "a")) as web:
    id = web.post("/orders", json=[1, 2, 3]).raise_for_status().json()
    shop.checkout.job(id).result(100)
    print(web.get(f"/orders/{id}").json())
    strangers = ("bob@example.com", "b"), ("ada@example.com", "b"), ("eve@example.com", ""), None
    print(*(web.get(f"/orders/{id}", auth=login).status_code for login in strangers))
print(shop.report.enqueue().result(100))
"""
EXPORT = """
import exports, httpx, re, sys
from tools.processes import wait_until
with httpx.Client(base_url=sys.argv[1], timeout=100, follow_redirects=True) as web:
    web.auth = ("ada@example.com", "a")
    def shows(url, pattern):
        wait_until(lambda: re.search(pattern, web.get(url).text, re.S), 60, pattern)
    shows(web.post("/exports?rows=2").url, "value=1.0.*done")
    shows(url := web.post("/exports?rows=10000").url, "value=0.0*[1-9].*pending.*<button>")
    for method in "GET", "POST":
        assert web.request(method, url, auth=("bob@example.com", "b")).status_code == 404
    web.post(url)
    shows(url, "failed")
    exports.export.job(url.path.split("/")[-1]).result()
"""
PAYMENT = """
import httpx, payments, sys
job = payments.order.enqueue("owl")
with httpx.Client(base_url=sys.argv[1], timeout=100, headers={"secret": "right"}) as web:
    print(web.post(f"/paid/{job.id}", json={"address": "Oslo"}).text)
print(job.result(100))
"""
TRACED = """
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
import asyncio
from raftnet.tasks import Retry, current
from albums import app, publish, resize
trace.set_tracer_provider(provider := TracerProvider())
provider.add_span_processor(SimpleSpanProcessor(exporter := InMemorySpanExporter()))
@app.task(retries=0)
async def failing():
    raise KeyError
@app.task
def again():
    raise Retry("9d")
@app.task
async def stopped():
    stopped.job(current().id).cancel(running=True)
    await asyncio.sleep(60)
with app.testing() as cluster:
    with trace.get_tracer("web").start_as_current_span("request"):
        publish.enqueue(7), failing.enqueue(), again.enqueue(), stopped.enqueue()
    cluster.run("2d", raises=False)
spans = {span.context.span_id: span for span in exporter.get_finished_spans()}
assert len({span.context.trace_id for span in spans.values()}) == 1
print(*sorted({f"{spans[span.parent.span_id].name}>{span.name}:{span.status.status_code.name}"
               for span in spans.values() if span.parent}))
"""
OUTLIVED = """
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
import contextvars
from raftnet import App
trace.set_tracer_provider(TracerProvider())
app, contexts = App("shop"), []
@app.task
def copy():
    contexts.append(contextvars.copy_context())
def is_traced():
    copy.enqueue()
    return "traceparent" in app.client.queue("shop").dequeue().json()
with app.testing() as cluster:
    copy.enqueue()
    cluster.run()
    in_own_span = trace.get_tracer("thread").start_as_current_span("own")(is_traced)
    print(contexts[0].run(is_traced), contexts[0].run(in_own_span))
"""


class Supplier(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{self.path[1:]}.10".encode())

    def log_message(self, *_):
        pass


class MailServer(socketserver.StreamRequestHandler):
    """Refuses its first connection, and then collects the text of each mail."""

    def handle(self):
        self.server.mails.append("")
        self.wfile.write(b"220 ready\r\n" if self.server.mails[1:] else b"421 busy\r\n")
        for line in self.rfile:
            if line.lower() == b"data\r\n":
                self.wfile.write(b"354 continue\r\n")
                self.server.mails[-1] = b"".join(iter(self.rfile.readline, b".\r\n")).decode()
            self.wfile.write(b"221 bye\r\n" if line.lower() == b"quit\r\n" else b"250 ok\r\n")


class ManualTest(ProjectCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for name, text in FILES.items():
            cls.write(name, text)

    def serve(self, server):
        self.enterContext(server)
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        return f"{HOST}:{server.server_address[1]}"

    def start_pool(self, app, folder, variables):
        pool = self.enterContext(
            subprocess.Popen(
                [sys.executable, *WORK, app, "--processes", "2"],
                cwd=folder,
                env=variables,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
        )
        self.addCleanup(pool.terminate)
        return pool

    def start_uvicorn(self, api):
        """Serve an application on uvloop, as `fastapi[standard]` does, and return its URL."""
        (port,) = free_ports(1)
        server = self.enterContext(
            subprocess.Popen(
                [
                    sys.executable,
                    "-m",
                    "uvicorn",
                    api,
                    "--loop",
                    "uvloop",
                    "--host",
                    HOST,
                    "--port",
                    str(port),
                    "--log-level",
                    "warning",
                ],
                cwd=self.folder,
                env=self.variables | LOGINS,
            )
        )
        self.addCleanup(server.kill)
        wait_until(
            lambda: port_is_taken(f"{HOST}:{port}") or server.poll() is not None,
            LIMIT_S,
            "uvicorn listens",
        )
        self.assertIsNone(server.returncode, "uvicorn has exited")
        return f"http://{HOST}:{port}"

    def test_the_shop_has_at_most_60_lines_with_its_tests(self):
        lines = (FILES["shop.py"] + FILES["test_shop.py"]).splitlines()
        self.assertLessEqual(len([line for line in lines if line.strip()]), 60)

    def test_the_tests_pass_without_a_cluster(self):
        ended = self.python("-m", "pytest", "-q", RAFTNET_SERVERS="not an address")
        self.assertIn("8 passed", ended.stdout)

    def test_the_shop_on_real_nodes(self):
        mail = socketserver.TCPServer((HOST, 0), MailServer)
        mail.mails = []
        pool = self.start_pool(
            "shop:app",
            self.folder,
            self.variables
            | {
                "SMTP_HOST": self.serve(mail),
                "SUPPLIER": f"http://{self.serve(ThreadingHTTPServer((HOST, 0), Supplier))}",
            },
        )
        self.assertEqual(
            self.python("-c", ORDER, self.start_uvicorn("shop:api")).stdout,
            "PosixPath('cat-small.png')\n6.30\n404 401 401 401\nNone\n",
        )
        wait_until(lambda: not self.unfinished(self.client.queue("shop")), LIMIT_S, "all is done")
        self.assertRegex("|".join(mail.mails), r"^\|Subject: Order [-0-9a-f]{36}\s+Total: 6.30\s+$")
        self.assertEqual(
            [(each.name, each.rule) for each in self.client.schedules()],
            [("task:report", "0 3 * * *")],
        )
        self.assertEqual(self.client.queue("shop/supplier").describe().settings["rate"], 10)
        pool.send_signal(signal.SIGTERM)
        log = pool.communicate(timeout=LIMIT_S)[0]
        for line in (
            r"shop: checkout, message \d+, attempt 1, \S+ s: waiting",
            "failed jobs: 0",
            r"mail_receipt, .* retry in .*SMTPConnectError.*from shop.py:\d+\)",
        ):
            self.assertRegex(log, line)

    def test_the_export_shows_its_progress_and_is_cancelled(self):
        self.assertLessEqual(len(FILES["exports.py"].splitlines()), 27)
        self.start_pool("exports:app", self.folder, self.variables)
        url = self.start_uvicorn("exports:api")
        self.assertIn("failed: 'cancelled'", self.python("-c", EXPORT, url, status=1).stderr)

    def test_the_webhook_reports_a_payment(self):
        self.start_pool("payments:app", self.folder, self.variables)
        url = self.start_uvicorn("webhook:api")
        self.assertEqual(self.python("-c", PAYMENT, url).stdout, "true\nshipped\n")

    def test_a_model_keeps_its_unset_fields(self):
        (block,) = (block for block in BLOCKS if block.text == FILES["profiles.py"])
        self.assertEqual(self.python("profiles.py").stdout, blocks.printed(block))

    def test_no_example_is_left_without_a_test(self):
        """pytest finds the files `test_*.py`, and long_flask.py runs signups.py."""
        skipped = [
            block
            for block in BLOCKS
            if block.page.removeprefix("raftnet/docs/") in left_out.DOCUMENTS
            or left_out.is_among(block, [*left_out.BLOCKS, *left_out.LONGER])
        ]
        self.assertEqual([str(block) for block in skipped if block.text not in FILES.values()], [])

        own = {"raftnet", *sys.stdlib_module_names, *(name.removesuffix(".py") for name in FILES)}
        with_libraries = {
            name
            for name, text in FILES.items()
            if set(re.findall(r"(?m)^(?:from|import) (\w+)", text)) - own
            and not name.startswith("test_")
        }
        self.assertEqual(
            with_libraries,
            {"exports.py", "owners.py", "profiles.py", "shop.py", "signups.py", "webhook.py"},
        )

    def test_a_thread_that_outlives_a_run_passes_on_only_its_own_spans(self):
        self.assertEqual(self.python("-c", OUTLIVED).stdout.split(), ["False", "True"])

    def test_each_run_is_a_span_of_opentelemetry(self):
        self.assertEqual(
            self.python("-c", TRACED).stdout.split()[3:],
            [
                "publish>mail:UNSET",
                "publish>resize:UNSET",
                "request>again:UNSET",
                "request>failing:ERROR",
                "request>publish:UNSET",
                "request>stopped:UNSET",
            ],
        )


if __name__ == "__main__":
    unittest.main()
