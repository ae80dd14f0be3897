"""A cluster with a secret, and `raftnet web --https` in front of it with a read token."""

import base64
import contextlib
import hashlib
import http.client
import os
import ssl
import subprocess
import sys

from raftnet.client.client import Client
from raftnet.security.credentials import read_url
from tests.support.secretfiles import secret_file
from tests.support.steadyleader import STEADY_LEADER
from tests.web.api.asking import LIMIT_S, Answered
from tools.processes import HOST, ROOT, LocalCluster


class Secured(contextlib.ExitStack):
    """A context manager. `root` is the owner's client, and `tokens` has all that were made."""

    def __init__(self, nodes, *arguments):
        super().__init__()
        self._nodes, self._arguments = nodes, arguments
        self.tokens = []

    def __enter__(self):
        with contextlib.ExitStack() as failed:
            failed.callback(self.close)
            self.cluster = self.enter_context(
                LocalCluster(self._nodes, arguments=STEADY_LEADER, secret=secret_file())
            ).start()
            self.root = self.enter_context(Client(self.cluster.endpoint, LIMIT_S))
            self._start_web(self.root.create_token("web", "read"))
            failed.pop_all()
        return self

    def _start_web(self, url):
        folder = self.cluster.directory
        self.tokens.append(read_url(url)[1].token)
        self.log_path = os.path.join(folder, "web.log")
        self.certificate = os.path.join(folder, "https", "cert.pem")
        with open(self.log_path, "w", encoding="utf-8") as log:
            self.process = self.enter_context(
                subprocess.Popen(
                    [
                        sys.executable,
                        "tools/dashboard.py",
                        "--listen",
                        "0",
                        "--https",
                        os.path.dirname(self.certificate),
                        "--plots",
                        os.path.join(folder, "plots"),
                        *self._arguments,
                    ],
                    cwd=ROOT,
                    env=os.environ | {"RAFTNET_URL": url},
                    stdout=subprocess.PIPE,
                    stderr=log,
                    text=True,
                )
            )
        self.callback(self.process.kill)
        line = self.process.stdout.readline()
        assert line.startswith(f"raftnet web: open https://{HOST}:"), (line, self.log())
        self.url = line.split()[-1].rstrip("/")
        self.port = int(self.url.rpartition(":")[2])
        self.context = ssl.create_default_context(cafile=self.certificate)

    def trusting_flag(self):
        """Return the flag with which Chromium trusts the key of this one certificate."""
        key_file = self.certificate.replace("cert.pem", "key.pem")
        key = subprocess.check_output(
            ["openssl", "pkey", "-pubout", "-outform", "der", "-in", key_file]
        )
        digest = base64.b64encode(hashlib.sha256(key).digest()).decode()
        return f"--ignore-certificate-errors-spki-list={digest}"

    def log(self):
        """Return what the web process has written to stderr."""
        with open(self.log_path, encoding="utf-8") as log:
            return log.read()

    def token(self, name, *rights, **more):
        """Create a token, and return it."""
        self.tokens.append(read_url(self.root.create_token(name, *rights, **more))[1].token)
        return self.tokens[-1]

    def send(self, token, method, path, body=None, **headers):
        """Send a request, and return its connection."""
        connection = http.client.HTTPSConnection(
            HOST, self.port, timeout=LIMIT_S, context=self.context
        )
        self.callback(connection.close)
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(
            method, path, body, headers | ({"Authorization": f"Bearer {token}"} if token else {})
        )
        return connection

    def ask(self, *request, **headers):
        """Send a request, and return the answer; of an event stream only the head."""
        with (
            contextlib.closing(self.send(*request, **headers)) as connection,
            connection.getresponse() as answer,
        ):
            is_endless = "event-stream" in answer.headers.get("Content-Type", "")
            return Answered(answer.status, b"" if is_endless else answer.read(), answer.headers)
