"""An HTTP proxy that loses answers, so that an SDK retries a call that was already executed."""

import contextlib
import http.client
import http.server
import json
import threading

_TIMEOUT_S = 60


class CuttingProxy(http.server.ThreadingHTTPServer):
    """A context manager that listens at `url`, and forwards to the address `target`. While `cuts`
    is above 0, it reads the whole answer, appends it to `lost`, and closes the connection."""

    def __init__(self, target):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.target, self.cuts, self.lost = target, 0, []
        self._thread = threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self._thread.join()
        self.server_close()


class _Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        proxy, body = self.server, self.rfile.read(int(self.headers["Content-Length"]))
        web = http.client.HTTPConnection(proxy.target, timeout=_TIMEOUT_S)
        with contextlib.closing(web):
            web.request("POST", self.path, body, dict(self.headers))
            response = web.getresponse()
            answer = response.read()
        if proxy.cuts:
            proxy.cuts -= 1
            proxy.lost.append(json.loads(answer))
            return
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(answer)
