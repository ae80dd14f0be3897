"""A small SQS client for tests that need control over each byte. It shares no code with raftnet."""

import hashlib
import hmac
import http.client
import json
import time

from tests.web.api.asking import LIMIT_S, Answered


def signed_headers(token, host, operation, body, skew_s=0):
    """Return the headers of a call, signed with the access key that a token stands for."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(time.time() + skew_s))
    headers = {"host": host, "x-amz-date": now, "x-amz-target": f"AmazonSQS.{operation}"}
    names, scope = ";".join(headers), f"{now[:8]}/local/sqs/aws4_request"
    canonical = "\n".join(
        [
            "POST",
            "/",
            "",
            *map(":".join, headers.items()),
            "",
            names,
            hashlib.sha256(body).hexdigest(),
        ]
    )
    text = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"
    digest = f"AWS4{token[-32:]}".encode()
    for part in (*scope.split("/"), text):
        digest = hmac.digest(digest, part.encode(), "sha256")
    return headers | {
        "authorization": f"AWS4-HMAC-SHA256 Credential={token[:-32]}/{scope}, "
        f"SignedHeaders={names}, Signature={digest.hex()}"
    }


class Peer:
    """One connection. It never reconnects, so a test notices if the server has closed it."""

    def __init__(self, address, token, context=None):
        self.address, self.token = address, token
        self.http = (
            http.client.HTTPSConnection(address, timeout=LIMIT_S, context=context)
            if context
            else http.client.HTTPConnection(address, timeout=LIMIT_S)
        )
        self.http.connect()
        self.http.auto_open = False

    def send(self, operation, queue=None, *, body=None, sent=None, headers=(), skew_s=0, **fields):
        """Send a call. `sent` and `headers` replace the body and the headers after signing."""
        if queue is not None:
            fields["QueueUrl"] = f"http://{self.address}/000000000000/{queue}"
        body = json.dumps(fields).encode() if body is None else body
        signed = signed_headers(self.token, self.address, operation, body, skew_s)
        self.http.request("POST", "/", body if sent is None else sent, signed | dict(headers))

    def read(self):
        """Return the next answer."""
        with self.http.getresponse() as answer:
            return Answered(answer.status, answer.read(), answer.headers)

    def ask(self, *call, **options):
        """Send a call, and return its answer."""
        self.send(*call, **options)
        return self.read()

    def ok(self, *call, **options):
        """Send a call that must succeed, and return its result."""
        answer = self.ask(*call, **options)
        assert answer.status == 200, answer
        return answer.json

    def plain(self, method, path, body=None, **headers):
        """Send a request without a signature, and return its answer."""
        self.http.request(method, path, body, headers)
        return self.read()
