"""A valid command for each operation of sharding."""

from raftnet.wire import moves, shards, tokens
from raftnet.wire.operations import Operation
from raftnet.wire.shards import Label, Shard, ShardMap, Takeover

TWO_SHARDS = ShardMap(b"s" * 16, 1, (Shard(b"s" * 16, ("a:1",)), Shard(b"t" * 16, ("b:1", "c:1"))))
LABEL = Label(b"s" * 16, 2, 1, 40, 1_000, 3, 0, ((5, 1), (6, 1), (9, 2)))
SIZES = moves.Sizes(
    moves.Room(1, 2, 3),
    moves.Totals(4, 5, 6, 7, 8),
    [moves.SlotLoad(5, 2, moves.Load(900, 80, moves.Totals(keys=3)), b"q", b"r")],
)
TAKEOVER = Takeover(7_000, 40, TWO_SHARDS, LABEL.rows)

SHARD_COMMANDS = {
    Operation.SHARDS: shards.encode_shards(),
    Operation.MAP: shards.encode_map_command(1, TWO_SHARDS),
    Operation.SIZES: moves.encode_sizes(shards.set_of([5, 6, 9])),
    Operation.PACK: moves.encode_pack(shards.set_of([5, 6, 9]), 2, 0, 1_000),
    Operation.PARCEL: moves.encode_parcel(40, 0),
    Operation.CHUNK: moves.encode_chunk(LABEL, 0, b"abc"),
    Operation.DROP: moves.encode_drop(LABEL),
    Operation.TAKE_OVER: shards.encode_take_over(TAKEOVER),
    Operation.TOKEN_COPY: tokens.encode_token_copy(
        2, [1 << 32], [tokens.TokenRow("shop", 2 << 32, 2, b"shop/", 0)]
    ),
}
