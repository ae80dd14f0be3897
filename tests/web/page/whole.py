"""A cluster and `raftnet web` in front of it, as processes, for the tests of the page."""

import json
import urllib.error
import urllib.request
from typing import Any, Self

from raftnet.client.client import Client
from raftnet.localcluster.processes import (
    LocalCluster,
    free_ports,
    port_is_taken,
    wait_until,
)
from raftnet.localcluster.webprocess import WebProcess

_START_S = 20.0


class Whole:
    """A context manager. `client` is one of the cluster, `url` where the page is."""

    def __init__(self, nodes: int = 3, *arguments: str):
        self.cluster = LocalCluster(nodes)
        (port,) = free_ports(1)
        self.web = WebProcess(self.cluster, port)
        self.web.arguments += arguments
        self.address = self.web.address
        self.url = f"http://{self.address}/"
        self.client = Client(self.cluster.addresses)

    def __enter__(self) -> Self:
        self.cluster.__enter__()
        try:
            self.cluster.start()
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_) -> None:
        self.web.kill()
        self.client.close()
        self.cluster.__exit__(None, None, None)

    def start(self) -> None:
        """The web process, and wait until it listens."""
        self.web.start()
        wait_until(lambda: port_is_taken(self.address), _START_S, "the web process listens")

    def ask(self, path: str, method: str = "GET", body: bytes | None = None) -> tuple[int, Any]:
        """Status, and the answer: JSON where it is some."""
        request = urllib.request.Request(self.url + path, body, {"Accept": "application/json"},
                                         method=method)
        try:
            with urllib.request.urlopen(request, timeout=30) as answer:
                status, text = answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                status, text = error.code, error.read().decode()
        try:
            return status, json.loads(text)
        except ValueError:
            return status, text
