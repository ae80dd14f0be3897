"""A cluster and `raftnet web` in front of it, as processes, for the tests of the page."""

import json
import urllib.error
import urllib.request
from typing import Any, Self

from raftnet.client.client import Client
from raftnet.localcluster.processes import (
    LocalCluster,
)
from tests.support import launch


class Whole:
    """A context manager. `client` is one of the cluster, `url` where the page is."""

    def __init__(self, nodes: int = 3, *arguments: str, node_arguments=()):
        self.cluster = LocalCluster(nodes, arguments=node_arguments)
        self.web = launch.Web(self.cluster, *arguments)
        self.address = self.web.address
        self.url = f"http://{self.address}/"
        self.client = Client(self.cluster.addresses)

    def __enter__(self) -> Self:
        self.cluster.__enter__()
        try:
            self.cluster.start()
            self.web.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_) -> None:
        self.web.kill()
        self.client.close()
        self.cluster.__exit__(None, None, None)

    def ask(self, path: str, method: str = "GET", body: bytes | None = None) -> tuple[int, Any]:
        """Status, and the answer: JSON where it is some."""
        request = urllib.request.Request(
            self.url + path, body, {"Accept": "application/json"}, method=method
        )
        try:
            with urllib.request.urlopen(request, timeout=120) as answer:
                status, text = answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                status, text = error.code, error.read().decode()
        try:
            return status, json.loads(text)
        except ValueError:
            return status, text
