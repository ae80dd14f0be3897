"""The program's readers and writers for the layouts of sharding."""

from raftnet.machine.snapshot.sections import SectionNumber
from raftnet.wire import moves, shards, tokens
from raftnet.wire.moves import Load, Obstacle, Packed, Room, Sizes, SlotLoad, Totals
from raftnet.wire.shards import Label, Shard, ShardMap, Takeover, View, set_of, slots_in
from tests.wire.document import DOCUMENT, fill
from tests.wire.layoutkinds import of_command, of_tuple
from tests.wire.statelayouts import of_item
from tests.wire.tokenlayouts import ROW, ROW_VALUES


def _filled(heading, **given):
    return fill(DOCUMENT.layouts()[heading], given)


_SHARD, _SHARD_VALUES = _filled("Listed shard", addresses=["a:1", "b:2"])
_RUN, _ = _filled("Run of slots", slots=1_024, owner=2, epoch=7)
_LISTED = Shard(_SHARD_VALUES["cluster_id"], ("a:1", "b:2"), bool(_SHARD_VALUES["removed"]))
_MAP_GIVEN = {
    "shard_count": 2,
    "shards": (2 * _SHARD, 2 * (_LISTED,)),
    "run_count": 1,
    "runs": (_RUN, [(1_024, 2, 7)]),
}
_MAP, _MAP_VALUES = _filled("Shard map", **_MAP_GIVEN)
_A_MAP = (
    _MAP,
    ShardMap(
        _MAP_VALUES["store_id"], _MAP_VALUES["version"], 2 * (_LISTED,), b"\2" * 1_024, (7,) * 1_024
    ),
)
_MOVED, _ = _filled("Moved slot", slot=5, epoch=6)
_LABEL_GIVEN = {"source": 1, "target": 2, "size": 3, "row_count": 1, "rows": (_MOVED, ((5, 6),))}
_LABEL, _LABEL_VALUES = _filled("Label", **_LABEL_GIVEN)
_A_LABEL = _LABEL, Label(*(_LABEL_VALUES[name] for name in Label._fields))
_OBSTACLE, _OBSTACLE_VALUES = _filled("Obstacle", reason=3)
_TOTALS, _TOTALS_VALUES = _filled("Totals")
_A_TOTALS = _TOTALS, Totals(**_TOTALS_VALUES)
_SLOT, _SLOT_VALUES = _filled("Slot size", totals=_A_TOTALS)
_ONE_ROW = bytes(44) + b"\0\1"  # the result of a SIZES, up to its only slot
_NO_SLOTS = bytes(10) + b"\0\1"  # the result of a PACK, up to its only obstacle


def _map_values(data):
    found = shards.take_map(data, 0)[0]
    return *found[:3], [(len(found.owners), found.owners[0], found.epochs[0])]


def _map_again(store_id, version, listed, runs):
    ((slots, owner, epoch),) = runs
    return shards.encode_map(
        ShardMap(store_id, version, listed, bytes((owner,)) * slots, (epoch,) * slots)
    )


def _pack_values(command):
    slots, *rest = moves.decode_pack(command)
    return slots_in(slots), *rest


def _packed_values(payload):
    slots, *rest = moves.decode_packed(payload)
    return slots_in(slots), *rest


def _sizes_values(payload):
    room, left, rows = moves.decode_sizes_result(payload)
    return *room, left, [(*row[:2], *row.load, *row[3:]) for row in rows]


def _sizes_again(parcel, memory, disk, left, rows):
    return moves.encode_sizes_result(
        Sizes(
            Room(parcel, memory, disk),
            left,
            [SlotLoad(*row[:2], Load(*row[2:5]), *row[5:]) for row in rows],
        )
    )


def _shard_values(machine):
    table = machine.shards
    return table.number, table.since_ms, table.is_restored, table.map


# fmt: off
SHARD_LAYOUTS = {
    ("SHARDS result",): of_tuple(
        shards.decode_view, lambda *view: shards.encode_view(View(*view)),
        "now_ms shard since_ms token_serial restored empty map parcel", ("parcel_count",),
        shard=1, map=_A_MAP, parcel_count=1, parcel=_A_LABEL),
    ("Shard map",): of_tuple(_map_values, _map_again, "store_id version shards runs",
                             ("shard_count", "run_count"), **_MAP_GIVEN),
    ("Listed shard",): of_tuple(
        lambda data: shards.take_map(_MAP.replace(_SHARD, data), 0)[0].shards[0],
        lambda *shard: shards.encode_map(ShardMap(shards=(Shard(*shard),)))[25:-2 - len(_RUN)],
        "cluster_id addresses removed", addresses=(["a:1", "b:2"], ("a:1", "b:2"))),
    ("Run of slots",): of_tuple(
        lambda data: _map_values(_MAP[:-len(_RUN)] + data)[3][0],
        lambda *run: _map_again(bytes(16), 0, (), [run])[-len(_RUN):], "slots owner epoch",
        slots=1_024, owner=2),
    ("MAP",): of_command(shards.decode_map_command, shards.encode_map_command,
                         "shard map resumes", shard=2, map=_A_MAP),
    ("Label",): of_tuple(lambda data: shards.take_label(data, 0)[0],
                         lambda *label: shards.encode_label(Label(*label)),
                         " ".join(Label._fields), ("row_count",), **_LABEL_GIVEN),
    ("Moved slot",): of_tuple(
        lambda data: shards.take_label(_LABEL[:-len(_MOVED)] + data, 0)[0].rows[0],
        lambda *row: shards.encode_label(_A_LABEL[1]._replace(rows=(row,)))[-len(_MOVED):],
        "slot epoch"),
    ("SIZES",): of_command(lambda command: moves.decode_sizes(command).to_bytes(2),
                           lambda slots: moves.encode_sizes(int.from_bytes(slots)), "slots",
                           slots=b"\1\2"),
    ("SIZES result",): of_tuple(
        _sizes_values, _sizes_again, "parcel_room memory_room disk_room left slots",
        ("slot_count",), left=_A_TOTALS, slot_count=1,
        slots=(_SLOT, [tuple(_SLOT_VALUES.values())])),
    ("Slot size",): of_tuple(
        lambda data: _sizes_values(_ONE_ROW + data)[4][0],
        lambda *row: _sizes_again(0, 0, 0, Totals(), [row])[len(_ONE_ROW):],
        "slot group size objects totals name old_lease", totals=_A_TOTALS),
    ("Totals",): of_tuple(
        lambda data: moves.decode_sizes_result(bytes(24) + data + bytes(2)).left,
        lambda *totals: _sizes_again(0, 0, 0, Totals(*totals), [])[24:-2],
        " ".join(Totals._fields)),
    ("PACK",): of_command(
        _pack_values, lambda slots, *rest: moves.encode_pack(set_of(slots), *rest),
        "slots target wanted limit", ("slot_count",), slot_count=2, slots=[5, 900]),
    ("PACK result",): of_tuple(
        _packed_values, lambda slots, *rest: moves.encode_packed(Packed(set_of(slots), *rest)),
        "slots size obstacles", ("slot_count", "obstacle_count"), slot_count=2, slots=[5, 900],
        obstacle_count=1, obstacles=(_OBSTACLE, [Obstacle(*(
            _OBSTACLE_VALUES[name] for name in ("reason", "name", "other", "estimate")))])),
    ("Obstacle",): of_tuple(
        lambda data: moves.decode_packed(_NO_SLOTS + data).obstacles[0],
        lambda *obstacle: moves.encode_packed(Packed(0, 0, [obstacle]))[len(_NO_SLOTS):],
        "reason name other estimate", reason=3),
    ("PARCEL",): of_command(moves.decode_parcel, moves.encode_parcel, "entry chunk"),
    ("PARCEL result",): of_tuple(lambda data: (data,), bytes, "data", data=b"abc"),
    ("CHUNK",): of_command(moves.decode_chunk, moves.encode_chunk, "label chunk data",
                           label=_A_LABEL, chunk=0, data=b"abc"),
    ("CHUNK result",): of_tuple(lambda data: (moves.decode_chunk_result(data),),
                                moves.encode_chunk_result, "next"),
    ("DROP",): of_command(lambda command: (moves.decode_drop(command),), moves.encode_drop,
                          "label", label=_A_LABEL),
    ("TAKE_OVER",): of_command(
        shards.decode_take_over, lambda *values: shards.encode_take_over(Takeover(*values)),
        "counter entry seen rows", ("row_count",), seen=_A_MAP, row_count=1,
        rows=(_MOVED, ((5, 6),))),
    ("TAKE_OVER result",): of_tuple(lambda data: (shards.decode_take_over_result(data),),
                                    shards.encode_take_over_result, "highest"),
    ("TOKEN_COPY",): of_command(
        tokens.decode_token_copy, tokens.encode_token_copy, "serial revoked tokens",
        ("length", "count"), length=8, revoked=((9).to_bytes(8), [9]), count=1,
        tokens=(ROW, [tokens.TokenRow(**ROW_VALUES)])),
    ("Shard in the state",): of_item(SectionNumber.SHARDS, "shard since_ms restored map",
                                     _shard_values, shard=2, map=_A_MAP),
}
# fmt: on
