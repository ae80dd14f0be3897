"""Events race with `receive` and with its timeout, while workers, senders and leaders are killed.

    python3 -m tests.tasks.long_events [--seed N] [--events N]

Each job asks for its event just before its `receive`. Half of the jobs have no timeout, so they
never end if a wake-up is lost. The others get their event around their timeout. Needs Linux.
"""

import argparse
import contextlib
import itertools
import json
import os
import random
import signal
import time
import uuid
from collections import Counter, defaultdict

from raftnet.client import Client
from raftnet.tasks import App, areceive, astep, current, receive, step
from tests.cluster.jobs.long_crash import Worker
from tests.support.stores import WAIT_S, clusters_of
from tests.tasks.crashtasks import FOLDER, SEED, chance, folder
from tools.processes import wait_until

LEASE_S, TIMEOUT_S = 1.5, 0.1
_MODULE = "tests.tasks.long_events"
_IN_FLIGHT, _JOBS_PER_KILL = 8, 40
_DEATHS = 0.002  # the share of the points around commands at which a process dies

app = App("shop")
for queue in ("shop", "senders"):
    app.configure(queue, delivery_limit=0, backoff="50ms", backoff_max="50ms")


def record(event, number=None, token=None):
    with (folder() / "journal").open("ab", buffering=0) as journal:
        journal.write(json.dumps([event, number, token]).encode() + b"\n")


def die_around_commands(who="workers"):
    """Make this process kill itself directly before or after some of its commands."""
    send, points = Client._send, chance(who, (folder() / "journal").stat().st_size)

    def maybe_die():
        if points.random() < _DEATHS:
            record(f"{who} killed")
            os.kill(os.getpid(), signal.SIGKILL)

    def deadly(*arguments):
        maybe_die()
        found = send(*arguments)
        maybe_die()
        return found

    Client._send = deadly


def ask(number: int) -> None:
    delay_s = chance(number).uniform(0, 2 * TIMEOUT_S) if number % 2 else 0
    app.client.queue("senders").enqueue(json=[number, current().id], delay_s=delay_s)


@app.task
def plain(number: int) -> None:
    step("ask", ask, number)
    time.sleep(chance("pause", number).random() / 30)  # about as long as a send takes
    try:
        record("received", number, receive("paid", timeout=TIMEOUT_S if number % 2 else None))
    except TimeoutError:
        record("received", number)


@app.task
async def awaiting(number: int) -> None:
    await astep("ask", ask, number)
    try:
        record(
            "received", number, await areceive("paid", timeout=TIMEOUT_S if number % 2 else None)
        )
    except TimeoutError:
        record("received", number)


def send_for_ever(servers):
    die_around_commands("senders")
    app._task_set.attach(Client(servers, WAIT_S))
    while True:
        for message in app.client.queue("senders").lease(LEASE_S, wait_s=10):
            (number, id), token = message.json(), uuid.uuid4().hex
            record("accepted" if plain.job(id).send("paid", token) else "refused", number, token)
            message.ack()


class Process(Worker):
    def revive(self):
        if self._process.poll() == -signal.SIGKILL:
            self.start()
        assert self._process.poll() in (None, -signal.SIGKILL), f"see {self.log}"


def race(cluster, events):
    """Run all jobs to their end."""
    servers = ",".join(cluster.addresses)
    pool = Process(
        folder() / "pool",
        "mqclient.py",
        "work",
        "-s",
        servers,
        f"{_MODULE}:app",
        "-q",
        "shop",
        f"--setup={_MODULE}:die_around_commands",
        f"--lease={LEASE_S}",
        f"--timeout={WAIT_S}",
        "--processes=2",
        "--concurrency=4",
    )
    processes = [
        pool,
        *(
            Process(
                folder() / f"sender-{number}",
                "-c",
                f"import {_MODULE} as it; it.send_for_ever({servers!r})",
            )
            for number in range(3)
        ),
    ]
    kills = itertools.cycle(
        [
            ("leaders killed", lambda: [cluster.leader(WAIT_S).kill(), cluster.start(WAIT_S)]),
            ("pools killed", pool.kill),
        ]
    )

    def held(queue):
        for each in processes:
            each.revive()
        return sum(app.client.queue(queue).inspect(1, state="all")[1].by_state.values())

    with contextlib.ExitStack() as stack:
        for each in processes:
            each.start()
            stack.callback(each.kill)
        for number in range(events):
            wait_until(lambda: held("shop") < _IN_FLIGHT, WAIT_S, "a job wakes up and ends")
            task, keep = chance("job", number).choice(
                list(itertools.product((plain, awaiting), (0, "1h")))
            )
            task.using(keep=keep).enqueue(number)
            if (number + 1) % _JOBS_PER_KILL == 0:
                event, kill = next(kills)
                kill()
                record(event)
        wait_until(lambda: not held("shop") + held("senders"), WAIT_S, "all jobs wake up and end")


def judge(events):
    """Check the journal, and return its counts."""
    tokens, counts = defaultdict(set), Counter()
    for event, number, token in map(json.loads, (folder() / "journal").read_text().splitlines()):
        tokens[event, number].add(token)
        counts[event] += event != "received"
    for number in range(events):
        received, accepted, refused = (
            tokens[event, number] for event in ("received", "accepted", "refused")
        )
        assert len(received) == 1 and accepted <= received and not refused & received, (
            f"job {number}: {received=}, {accepted=}, {refused=}"
        )
        counts["timed out" if None in received else "received"] += 1
    assert not app.client.queue("shop.dead").size(), "there are dead letters"
    return counts


def main():
    parser = argparse.ArgumentParser(
        prog=f"python3 -m {_MODULE}", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--events", type=int, default=1000)
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}", flush=True)
    with clusters_of(1, nodes=3) as (cluster,), Client(cluster.endpoint, WAIT_S) as client:
        os.environ.update({FOLDER: cluster.directory, SEED: str(arguments.seed)})
        (folder() / "journal").touch()
        app._task_set.attach(client)
        try:
            race(cluster, arguments.events)
            counts = judge(arguments.events)
        except Exception:
            print(f"FAILED; the logs are in {cluster.keep()}", flush=True)
            raise
    print("passed; " + ", ".join(f"{name}: {count}" for name, count in sorted(counts.items())))


if __name__ == "__main__":
    main()
