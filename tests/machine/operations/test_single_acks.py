"""The fast path for an ACK of one message gives the same replies and state as the general path."""

import random
import unittest
from collections import Counter
from unittest import mock

from raftnet.config import MachineConfig, WireConfig
from raftnet.machine.machine import Machine
from raftnet.machine.operations.deliveries import Deliveries
from raftnet.wire import commands, jobs, queuecommands, requests
from raftnet.wire.queuecommands import Setting
from tests.machine.driver import state_of
from tests.machine.test_machine import apply
from tests.machine.test_single import general, newest

QUEUES = (b"a", b"b")
SESSIONS = [bytes([number]) * 16 for number in range(1, 9)]


def random_command(chosen, machine):
    queue, kind = chosen.choice(QUEUES), chosen.random()
    leases = sorted(machine.executor.leases.by_delivery.items())
    if kind < 0.4 and leases:
        delivery, lease = chosen.choice(leases)
        return queuecommands.encode_ack([(lease.message.id + (chosen.random() < 0.1), delivery)])
    if kind < 0.65:
        return queuecommands.encode_lease(
            queue, chosen.choice((30, 300)), chosen.randint(1, 3), chosen.choice((0, 0, 100)), b""
        )
    if kind < 0.8:
        return commands.encode_enqueue(queue, [b"m"] * chosen.randint(1, 2))
    if kind < 0.97 or queue == b"a":
        return jobs.encode_send(
            jobs.Send(
                queue,
                [b"g"],
                group=chosen.choice((b"", b"g", b"h")),
                keep_ms=chosen.choice((0, 50)),
            )
        )
    return queuecommands.encode_configure(queue, {Setting.LEASED_MAX: chosen.randint(0, 3)})


class SingleAcks(unittest.TestCase):
    def test_random_histories(self):
        taken, simple = Counter(), Deliveries.acknowledge_simple

        def counted(*arguments):
            taken[found := simple(*arguments)] += 1
            return found

        self.enterContext(mock.patch.object(Deliveries, "acknowledge_simple", counted))
        for seed in range(6):
            chosen = random.Random(seed)
            one, two = (
                newest(Machine(MachineConfig(served_per_entry_max=1), WireConfig()))
                for _ in range(2)
            )
            general(two)
            for _ in range(300):
                bodies = []
                for session in chosen.sample(SESSIONS, chosen.randint(1, 3)):
                    last = one.last_sequence(session) or 0
                    bodies.append(
                        requests.encode_request(
                            session, last + 1, last, [random_command(chosen, one)]
                        )
                    )
                payload = commands.encode_batch(one.time_ms + chosen.choice((0, 1, 20)), bodies)
                self.assertEqual(apply(one, payload), apply(two, payload))
                self.assertEqual(state_of(one), state_of(two))
        self.assertGreater(min(taken[True], taken[False]), 100)


if __name__ == "__main__":
    unittest.main()
