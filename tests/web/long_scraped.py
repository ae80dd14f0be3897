"""Compares what prometheus_client reads out of /metrics with what our own reader does.

python -m tests.web.long_scraped         where prometheus_client is installed; .ci/run calls it
"""

import asyncio
import importlib

from raftnet.client import AsyncClient
from raftnet.web.service import Service
from tests.web import exposition
from tools.processes import LocalCluster

NAMES = ("jobs", 'a"b\n\\', "\udcff", "\\xff", "\r", "\u00e9", "{}", "#", " ")


async def scrape(servers: list[str]) -> str:
    """With messages in queues of all kinds of names."""
    async with AsyncClient(servers) as client:
        for name in NAMES:
            await client.queue(name).enqueue("x")
        return "".join(await Service(client).scraper.text(False))


def main() -> None:
    """Raises AssertionError for any difference."""
    parser = importlib.import_module("prometheus_client.parser")
    with LocalCluster(3).start() as cluster:
        text = asyncio.run(scrape(cluster.addresses))
    ours = {
        (name + end, labels): value
        for name, family in exposition.read(text).items()
        for (end, labels), value in family.samples.items()
    }
    theirs = {
        (sample.name, tuple(sample.labels.items())): sample.value
        for family in parser.text_string_to_metric_families(text)
        for sample in family.samples
    }
    assert theirs == ours, sorted(theirs.items() ^ ours.items(), key=str)
    print(f"{len(ours)} samples, read alike")


if __name__ == "__main__":
    main()
