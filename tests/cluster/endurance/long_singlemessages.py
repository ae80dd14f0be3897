"""The node's time for finding, listing, cancelling and promoting messages in a very long queue.

    python3 -m unittest tests.cluster.endurance.long_singlemessages
    .ci/measure messages

The first has 20,000 messages, and checks only results. The second has 1,000,000, and checks times.

A figure is the state machine's CPU time for one command: the median of five, at the head, in the
middle or at the tail of the queue, whichever is slowest. The last test measures a real node.
"""

import gc
import os
import statistics
import tempfile
import time
import unittest

from raftnet.client import Client
from raftnet.config import MachineConfig, PagingConfig, WireConfig
from raftnet.machine.compaction import Compactor
from raftnet.machine.contents.history import pack
from raftnet.machine.contents.message import Message
from raftnet.machine.machine import Machine
from raftnet.machine.paging.pager import Pager
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.storage.disk import Disk
from raftnet.storage.pagefiles import PageFiles
from raftnet.wire import commands, jobs, listings, queuecommands, queueresults, requests
from raftnet.wire.commands import Status
from raftnet.wire.listings import Query
from raftnet.wire.messagecommands import (
    IdOutcome,
    decode_id_outcomes,
    encode_cancel_messages,
    encode_promote,
)
from raftnet.wire.operations import STATE_VERSION
from raftnet.wire.queueresults import Event, Reason
from tests.cluster.endurance.measures import cpu_seconds
from tests.support import timelimits
from tools.processes import LocalCluster

MESSAGES = 1_000_000 if timelimits.VARIABLE in os.environ else 20_000
LIMIT_MS = 20
BULK_LIMIT_MS = 50  # for the most ids that a command may have
BATCH = 1_000
SAMPLES = 5
CALLS = 100  # of each kind at a real node
BODY = b'{"user": 4711, "template": "welcome"}'.ljust(100)
HOUR_MS = 3_600_000
WAIT_S = 240


class StateMachineTest(unittest.TestCase):
    def setUp(self):
        gc.disable()  # as in a node
        self.addCleanup(gc.enable)
        self.machine = Machine(MachineConfig(), WireConfig())
        self.machine.state_version = STATE_VERSION
        self.addCleanup(self.machine.executor.release)
        self.addCleanup(delattr, self, "machine")
        self.times_ms = []

    def run_request(self, *pieces):
        """Apply a request, note its CPU time, and return the reply."""
        machine = self.machine
        body = requests.encode_request(requests.NO_SESSION, 1, 0, list(pieces))
        entry = encode_entry(
            machine.applied_index + 1,
            1,
            EntryKind.BATCH,
            commands.encode_batch(machine.time_ms + 1, [body]),
        )
        return requests.decode_reply(self.timed(machine.apply, entry).replies[0])

    def timed(self, function, argument):
        began = time.process_time()
        result = function(argument)
        self.times_ms.append(1000 * (time.process_time() - began))
        return result

    def change(self, command):
        ((status, payload),) = self.run_request(command).results
        self.assertEqual(status, Status.OK)
        return payload

    def page(self, **query):
        status, payload = self.timed(
            self.machine.read, listings.encode_list_messages(Query(b"q", **query))
        )
        self.assertEqual(status, Status.OK)
        return listings.decode_page(payload)

    def fill(self, *pieces):
        for _ in range(MESSAGES // BATCH):
            self.run_request(*pieces)

    def report(self, what, operation, samples, limit_ms=LIMIT_MS):
        """Call the operation with each sample of each list, and report the highest median."""
        medians = []
        for some in samples:
            self.times_ms = []
            for sample in some:
                operation(sample)
            medians.append(statistics.median(self.times_ms))
        timelimits.at_most(f"{self.kind}: {what}", max(medians), limit_ms, "ms")

    def measure(self, kind, ids, cancelled=IdOutcome.DONE):
        """Measure all operations. `ids` are those of the queue's messages, in the listed order."""
        self.kind = f"{MESSAGES:,} {kind}"
        # Each cancel has its own ids: `spread` uses only the offsets 0 to 4 in each twenty.
        starts = (20, len(ids) // 40 * 20, len(ids) - 2 * BATCH)
        places = [ids[start + 10 : start + 10 + SAMPLES] for start in starts]
        positions = [[self.page(id=each).messages[0].position for each in some] for some in places]

        def find(message_id):
            self.assertEqual([each.id for each in self.page(id=message_id).messages], [message_id])

        def search(after):
            self.assertEqual(self.page(find=b"KeyError", after=after).messages, [])

        def cancel(some):
            self.assertEqual(
                decode_id_outcomes(self.change(encode_cancel_messages(b"q", some))),
                [cancelled] * len(some),
            )

        self.report("inspect --id", find, places)
        self.report(
            "a page of up to 1,000",
            lambda after: self.assertTrue(self.page(after=after, limit=1_000).messages),
            positions,
        )
        self.report("a page of a search that finds nothing", search, positions)
        self.report("cancel 1 id", lambda each: cancel([each]), places)
        self.report("cancel 100 scattered ids", cancel, [spread(ids, 100, 5)])
        self.report("cancel 1,000 scattered ids", cancel, [spread(ids, 1_000, 0)], BULK_LIMIT_MS)

    def test_plain(self):
        self.fill(commands.encode_enqueue(b"q", [BODY] * BATCH))
        ids = range(1, MESSAGES + 1)
        self.measure("plain", ids)
        self.report(
            "promote 1,000 scattered ids that are ready",
            lambda some: self.change(encode_promote(b"q", some)),
            [spread(ids, 1_000, 15)],
            BULK_LIMIT_MS,
        )

    def test_plain_with_ids_that_alternate_with_another_queue(self):
        pair = [commands.encode_enqueue(name, [BODY] * 10) for name in (b"q", b"other")]
        self.fill(*pair * (BATCH // 10), commands.encode_dequeue(b"other", BATCH))
        self.measure("plain, with gaps", list(self.machine.executor.queues.by_name[b"q"].ids))

    def test_large_bodies(self):
        """The messages share one body, or they would not fit into memory."""
        executor = self.machine.executor
        for size in (1_000, 1 << 20):
            first = executor.next_message_id
            executor.append(b"q", executor.queues.make(b"q"), [BODY.ljust(size)] * MESSAGES)
            self.measure(f"of {size:,} bytes", range(first, first + MESSAGES))
            del executor.queues.by_name[b"q"]

    def fill_paged(self, command):
        """Fill the queue, and page its bodies to real page files."""
        disk = Disk(self.enterContext(tempfile.TemporaryDirectory()))
        self.addCleanup(disk.close_all)
        executor = self.machine.executor
        executor.pager = Pager(PagingConfig(), PageFiles(disk, is_temporary=True))
        self.machine.compactor = Compactor(executor.queues.by_name, executor.pager)
        self.fill(command)
        self.assertTrue(self.machine.executor.pager.is_paging)

    def test_paged(self):
        self.fill_paged(commands.encode_enqueue(b"q", [BODY.ljust(1_024)] * BATCH))
        self.measure("paged", range(1, MESSAGES + 1))

    def test_paged_with_a_time_to_live(self):
        self.fill_paged(
            queuecommands.encode_enqueue_with(b"q", [BODY.ljust(1_024)] * BATCH, ttl_ms=HOUR_MS)
        )
        self.measure("paged, with a time to live", range(1, MESSAGES + 1))

    def test_delayed(self):
        self.fill(queuecommands.encode_enqueue_with(b"q", [BODY] * BATCH, delay_ms=HOUR_MS))
        ids = range(1, MESSAGES + 1)
        self.measure("delayed", ids)

        def promote(some):
            self.assertEqual(
                decode_id_outcomes(self.change(encode_promote(b"q", some))),
                [IdOutcome.DONE] * len(some),
            )

        self.report(
            "a page of the retries, of which there are none",
            lambda _: self.assertEqual(self.page(states=listings.State.RETRYING).messages, []),
            [range(SAMPLES)],
        )
        self.report("promote 1 id", promote, [[[ids[at * 20 + 5]] for at in range(1, 6)]])
        self.report("promote 1,000 scattered ids", promote, [spread(ids, 1_000, 15)], BULK_LIMIT_MS)

    def test_leased(self):
        self.fill(
            commands.encode_enqueue(b"q", [BODY] * BATCH),
            queuecommands.encode_lease(b"q", HOUR_MS, BATCH, 0, b"host:1234"),
        )
        self.measure("leased", range(1, MESSAGES + 1), IdOutcome.LEASED)

    def test_jobs_behind_in_their_groups(self):
        for number in range(MESSAGES // BATCH):
            self.change(
                jobs.encode_send(
                    jobs.Send(b"q", [BODY] * BATCH, group=b"%06d" % number, keep_ms=HOUR_MS)
                )
            )
        self.measure("jobs in groups", range(1, MESSAGES + 1))

    def test_dead_letters_with_long_histories(self):
        """They are put there directly, because sixteen deliveries of each would take minutes."""
        executor = self.machine.executor
        for first in range(1, MESSAGES, BATCH):
            history = pack(
                Event(
                    0,
                    0,
                    1,
                    number,
                    Reason.NACKED,
                    b"host:1234",
                    b"TimeoutError: no reply from mail%d.example.org" % first,
                )
                for number in range(1, executor.config.history_max + 1)
            )
            executor.queues.make(b"q").put_all(
                [
                    Message(
                        MESSAGES + each, each, bytes(bytearray(BODY)), 0, 0, 0, b"mail", history
                    )
                    for each in range(first, first + BATCH)
                ]
            )
        executor.next_message_id = 2 * MESSAGES + 1
        ids = range(1, MESSAGES + 1)
        self.measure("dead letters", ids)

        def redrive(some):
            moved, _, after = queueresults.decode_redrive_with_result(
                self.change(queuecommands.encode_redrive_with(b"q", b"", len(some), b"", some))
            )
            self.assertEqual((moved, after), (len(some), b""))

        self.report("redrive 10 scattered ids", redrive, [spread(ids, 10, 15)])


def spread(ids, count, offset):
    """Return SAMPLES lists of ids from all over the queue. Offsets below 20 that differ by at least
    SAMPLES return different ids."""
    step = len(ids) // count
    return [ids[step - 20 + offset + sample :: step] for sample in range(SAMPLES)]


class NodeTest(unittest.TestCase):
    def test_round_trips_in_the_middle_of_a_queue(self):
        cluster = self.enterContext(LocalCluster(1, status_s=WAIT_S)).start(WAIT_S)
        client = self.enterContext(Client(cluster.addresses, WAIT_S))
        queue, ids, pid = client.queue("q"), [], cluster.nodes[0].pid
        for _ in range(MESSAGES // BATCH):
            ids += queue.enqueue_batch([BODY] * BATCH)
            client.queue("other").enqueue(BODY)
        client.snapshot()  # so that none is taken during the measurement
        for what, call, count in (
            ("inspect --id", lambda each: queue.inspect(id=each)[1], 1),
            ("a page of 100", lambda each: queue.inspect(100, after=f"ready.0.{each}")[1], 100),
            ("cancel 1 id", lambda each: queue.cancel([each]), 1),
        ):
            times_ms, before_s = [], cpu_seconds(pid)
            for each in ids[MESSAGES // 2 : MESSAGES // 2 + CALLS]:
                began = time.perf_counter()
                found = call(each)
                times_ms.append(1000 * (time.perf_counter() - began))
                self.assertEqual(len(found), count)
            cpu_ms = 1000 * (cpu_seconds(pid) - before_s) / CALLS
            for name, figure in (("CPU", cpu_ms), ("round trip", statistics.median(times_ms))):
                timelimits.at_most(
                    f"{MESSAGES:,} plain at a node, {what}: {name}", figure, LIMIT_MS, "ms"
                )
        self.assertEqual(queue.describe().ready, MESSAGES - CALLS)


if __name__ == "__main__":
    unittest.main()
