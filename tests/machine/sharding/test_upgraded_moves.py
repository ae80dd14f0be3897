"""A move that is unfinished while one of its shards switches to a newer state version."""

import unittest

from raftnet.wire import commands, moves, queuecommands
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import Setting
from tests.machine.sharding.shardcase import (
    deliver,
    do,
    new_shard,
    pack,
    payload_of,
    reloaded,
)


class UpgradedMoveTest(unittest.TestCase):
    def packed(self, source_version, target_version):
        source, target = new_shard(1), new_shard(2)
        source.state_version, target.state_version = source_version, target_version
        payload_of(source, queuecommands.encode_enqueue_with(b"q", [b"m"], dedup_ids=[b"id"]))
        payload_of(source, queuecommands.encode_configure(b"q", {Setting.DEDUP_WINDOW_MS: 10}))
        pack(source, [b"q"], 2)
        return source, target

    def assert_arrives(self, source, target, expires_ms):
        deliver(reloaded(source), target)
        self.assertEqual(target.executor.queues.by_name[b"q"].dedup.expiry_of(b"id"), expires_ms)
        self.assertEqual(
            commands.decode_messages(payload_of(reloaded(target), commands.encode_dequeue(b"q"))),
            [(1, b"m")],
        )

    def test_an_older_parcel_is_installed_whichever_side_is_upgraded(self):
        for source_version, target_version in ((4, 5), (5, 4), (5, 5)):
            with self.subTest(source=source_version, target=target_version):
                source, target = self.packed(4, target_version)
                source.state_version = source_version
                self.assert_arrives(source, target, 300_000)

    def test_a_newer_parcel_waits_until_the_target_is_upgraded(self):
        source, target = self.packed(5, 4)
        parcel = source.shards.parcel
        self.assertEqual(
            do(target, moves.encode_chunk(parcel.label, 0, parcel.chunks[0]))[0], Status.LIMIT
        )
        target.state_version = 5
        self.assert_arrives(source, target, 10)
