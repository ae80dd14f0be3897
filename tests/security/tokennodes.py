"""Secured replicas without sockets, and a sample of every operation."""

from raftnet.config import Config
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    listings,
    messagecommands,
    queuecommands,
    receives,
    requests,
    restores,
    schedules,
    tokens,
    topics,
    transactions,
)
from raftnet.wire.auth import Grant, Role
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation
from raftnet.wire.queuecommands import Setting, newest_form
from raftnet.wire.queueresults import decode_lease_result
from raftnet.wire.throttle import Allowance, encode_throttle
from tests.support.replicas import Nodes, ReplicaCase
from tests.wire.shardsamples import SHARD_COMMANDS

ROOT = "root"  # the owner's connection at every node
HOUR_MS = 3_600_000


def samples(name, receipt, second=None):
    """Return a valid command of each operation. `second` is its second name, if it has one."""
    second = name + b"2" if second is None else second
    put = kvcommands.encode_kv_put(name, b"value")
    found = [
        commands.encode_enqueue(name, [b"one", b"two"]),
        commands.encode_dequeue(name),
        commands.encode_execute([put]),
        commands.encode_peek(name, 5),
        commands.encode_size(name),
        commands.encode_queues(),
        commands.encode_close(),
        commands.encode_time(),
        commands.encode_cancel(b"s" * 16, 1),
        encode_throttle(Allowance()),
        queuecommands.encode_enqueue_with(name, [b"three"], 1, dedup_ids=[b"id"]),
        queuecommands.encode_lease(name, HOUR_MS),
        queuecommands.encode_ack([receipt]),
        queuecommands.encode_nack([receipt], 0, b"reason"),
        queuecommands.encode_release([receipt]),
        queuecommands.encode_reject([receipt], b"reason"),
        queuecommands.encode_extend([receipt], HOUR_MS),
        queuecommands.encode_configure(
            name, {Setting.DELIVERY_LIMIT: 1, Setting.DEAD_LETTER: second}
        ),
        queuecommands.encode_delete_queue(name),
        queuecommands.encode_purge(name, 1),
        queuecommands.encode_purge_with(name, 1, True),
        queuecommands.encode_redrive(name, second),
        queuecommands.encode_redrive_with(name, second),
        queuecommands.encode_describe(name),
        queuecommands.encode_leases(name, 5),
        queuecommands.encode_inspect(name, 5),
        kvcommands.encode_kv_get(name),
        put,
        kvcommands.encode_kv_delete(name),
        kvcommands.encode_kv_list(name),
        transactions.encode_transact([transactions.QueueCondition(name)], [put]),
        tokens.encode_token_put("made", Role.ADMIN, b"", 0, 1),
        tokens.encode_token_delete("none"),
        tokens.encode_tokens(),
        tokens.encode_forbidden(),
        jobs.encode_send(jobs.Send(name, [b"four"], group=b"group", keep_ms=HOUR_MS)),
        jobs.encode_ack_with(receipt, b"result"),
        topics.encode_subscribe(name, second or name, False),
        topics.encode_subscriptions(name),
        schedules.encode_schedule(schedules.Schedule(name, b"daily", b"0 0 * * *", b"UTC")),
        schedules.encode_schedules(name),
        schedules.encode_schedule_get(name, b"daily"),
        schedules.encode_tick(schedules.Tick(name, b"daily", 0, 0, 1, 0)),
        messagecommands.encode_cancel_messages(name, [receipt[0] + 1]),
        messagecommands.encode_promote(name, [receipt[0] + 1]),
        messagecommands.encode_promote(name, [receipt[0] + 1], messagecommands.NewDelay(1)),
        listings.encode_list_messages(listings.Query(name)),
        listings.encode_waiters(name, 5),
        restores.encode_restore(restores.RestoreOptions(name, origin=second), [b"five"]),
        receives.encode_receive(name, 1, 0, HOUR_MS, b"", receives.LATE),
        receives.encode_settle(receives.Settle(name, [receipt], None)),
        *SHARD_COMMANDS.values(),
    ]
    return {Operation(command[4]): command for command in found + list(map(newest_form, found))}


class TokenCase(ReplicaCase):
    """A secured cluster. A client is any string; `connect` gives it a token."""

    def begin(self, count=1, config=None):
        self.nodes = Nodes(config=config or Config())
        addresses = [f"127.0.0.1:{5001 + number}" for number in range(count)]
        for address in addresses:
            self.nodes.add(address, founders=addresses, is_secured=True).replica.access.admit(ROOT)
        self.nodes.run_until(lambda: self.nodes.settled() and self.machine.state_version >= 4)
        self.followers = [node for node in self.nodes.alive() if node is not self.leader]
        self.ids = {}

    @property
    def leader(self):
        return self.nodes.serving()

    @property
    def machine(self):
        return self.leader.state.machine

    def create(self, name, role=Role.WRITE, prefix=b"", expires_ms=0):
        """Create a token, and connect a client of the same name to the leader."""
        payload = self.ok(ROOT, tokens.encode_token_put(name, role, prefix, expires_ms, 7))
        self.ids[name] = tokens.decode_token_put_result(payload)
        return self.connect(name, name)

    def connect(self, client, name, node=None):
        replica = (node or self.leader).replica
        grant = replica.access.check_token(name, self.ids[name], 0)
        self.assertIsInstance(grant, Grant)
        replica.access.admit(client, grant, name, self.ids[name])
        replica.gateway.client_opened(client)
        return client

    def send(self, client, *asked, session=requests.NO_SESSION, first=1):
        """Send a REQUEST without waiting for its answer."""
        self.leader.replica.client_frame(
            client, 5, Kind.REQUEST, requests.encode_request(session, first, 0, list(asked))
        )

    def answer(self, client, kind, body, node=None):
        return self.nodes.answer_to(node or self.leader, kind, body, client)

    def reply(self, client, *asked, session=requests.NO_SESSION, first=1):
        kind, body = self.answer(
            client, Kind.REQUEST, requests.encode_request(session, first, 0, list(asked))
        )
        self.assertEqual(kind, Kind.REPLY, body)
        return requests.decode_reply(body)

    def results(self, client, *asked, **how):
        reply = self.reply(client, *asked, **how)
        self.assertIsNone(reply.refusal)
        return reply.results or [(Status.OK, b"")] * reply.count

    def status(self, client, command):
        return self.results(client, command)[0][0]

    def ok(self, client, command):
        ((status, payload),) = self.results(client, command)
        self.assertEqual(status, Status.OK, payload)
        return payload

    def read(self, client, command, node=None):
        """Return the result of a READ; a local one if a node is given."""
        kind, body = self.answer(client, Kind.READ, requests.encode_read(bool(node), command), node)
        self.assertEqual(kind, Kind.READ_REPLY, body)
        return requests.decode_read_reply(body)[2]

    def lease(self, name):
        """Return the receipt of a new message in that queue."""
        self.ok(ROOT, commands.encode_enqueue(name, [b"m"]))
        (leased,) = decode_lease_result(self.ok(ROOT, queuecommands.encode_lease(name, HOUR_MS)))
        return leased.id, leased.delivery

    def size(self, name):
        return commands.decode_size_result(self.read(ROOT, commands.encode_size(name)))[0]

    def answers_to(self, client):
        return [(kind, body) for to, _, kind, body in self.nodes.answers if to == client]
