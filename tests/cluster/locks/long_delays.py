"""How long a dead or frozen contender delays the next owner of a lock.

python3 -m unittest tests.cluster.locks.long_delays
"""

import operator
import statistics
import tempfile
import time

from raftnet.client import Client
from tests.cluster.locks.scene import BLOCKING, KINDS, LIBRARIES, WAIT_S, Contender, LockCase, used
from tests.support import releases, timelimits
from tools.processes import LocalCluster, wait_until

FROZEN_S = 1.0  # for each frozen waiter
AT_ONCE_S = 0.2
EXPIRIES = 5


class Delays(LockCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(3))

    def setUp(self):
        self.cluster.start(WAIT_S)
        super().setUp()

    def delay_s(self, holder, waiter):
        """Release the lock, and return the time until the waiter has it."""
        released_at = time.monotonic()
        holder.release()
        waiter.acquires()
        delay_s = waiter.said_at - released_at
        waiter.release()
        return delay_s

    def test_waiters_that_are_gone(self):
        for end in (Contender.kill, Contender.interrupt):
            holder = self.hold()
            *gone, last = self.line_up(*KINDS, BLOCKING)
            for waiter in gone:
                end(waiter)
            delay_s = self.delay_s(holder, last)
            timelimits.at_most(f"delay after {end.__name__} of 3 waiters", delay_s, AT_ONCE_S, "s")

    def test_frozen_waiters(self):
        for kinds in ([BLOCKING], KINDS):
            holder = self.hold()
            *frozen, last = self.line_up(*kinds, BLOCKING)
            for waiter in frozen:
                waiter.freeze()
            each_s = self.delay_s(holder, last) / len(frozen)
            timelimits.at_most(f"delay by each of {len(frozen)} frozen", each_s, FROZEN_S, "s")

    def test_a_release_while_the_leader_fails(self):
        for fault, limit_s in (("kill", 2), ("suspend", 4)):
            for kind in LIBRARIES:
                leader = self.cluster.start(WAIT_S).leader(WAIT_S)
                holder = self.hold(kind)
                (waiter,) = self.line_up(kind)
                self.addCleanup(leader.resume)
                getattr(leader, fault)()
                delay_s = self.delay_s(holder, waiter)
                leader.resume()
                name = f"{kind} lock: next turn after {fault} of the leader"
                timelimits.at_most(name, delay_s, limit_s, "s")

    def test_the_order_of_waiters_that_reconnect_at_once(self):
        for fault in ("kill", "suspend", "interrupt"):
            leader = self.cluster.start(WAIT_S).leader(WAIT_S)
            self.addCleanup(leader.resume)
            holder = self.hold()
            waiters = self.line_up(*KINDS, *KINDS, gap_s=0.05)
            getattr(leader, fault)()
            self.client.kv_put("written by", "the next leader")
            self.wait_for_line(len(waiters))
            holder.release()
            misplaced = sum(map(operator.is_not, self.take_turns(waiters, holder), waiters))
            leader.resume()
            timelimits.at_most(f"waiters out of order after {fault} of the leader", misplaced, 0)

    def test_an_expired_holder_beside_the_last_release(self):
        todays_s = self.lateness_s(self.client, "lock_waiters_max")
        old = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        releases.unpack(releases.VERSION_0_4_0, old)
        with releases.nodes_of(old):
            cluster = self.enterContext(LocalCluster(3)).start(WAIT_S)
        self.servers = ",".join(cluster.addresses)
        client = self.enterContext(Client(cluster.addresses, WAIT_S))
        old_s = self.lateness_s(client, "watches_max", root=old)
        name = "time from a lock's expiry to its next owner"
        timelimits.at_most(name, 1000 * todays_s, 1000 * old_s + 10, "ms")

    def lateness_s(self, client, limit, **options):
        """Return the median time from the expiry of a lock until a waiter has it. Waiters count
        towards `limit`."""
        ttl_s = 0.5
        late_s = []
        for _ in range(EXPIRIES):
            client.kv_put(self.key, "a dead holder", WAIT_S)
            waiter = self.start(**options)
            wait_until(lambda: used(client, limit), WAIT_S, "the waiter waits")
            expires_at = time.monotonic() + ttl_s
            client.kv_put(self.key, "a dead holder", ttl_s)
            waiter.acquires()
            late_s.append(waiter.said_at - expires_at)
            waiter.release()
        return statistics.median(late_s)
