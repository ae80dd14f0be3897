"""The one-line texts for the commands of sharding and their results. describe.py selects them by
operation, and states the rules."""

from itertools import groupby

from raftnet.wire import moves, shards, tokens
from raftnet.wire.shards import Label, ShardMap
from raftnet.wire.text.describeresults import describe_token
from raftnet.wire.text.describevalues import describe_list, describe_name


def describe_map(shard_map: ShardMap) -> str:
    """Return the version of a map, and each shard with its number of slots."""
    return f"version {shard_map.version} " + describe_list(
        (
            f"{number}: {shard_map.owners.count(number)} slots at {','.join(shard.addresses)}"
            + (" (removed)" if shard.is_removed else "")
            for number, shard in enumerate(shard_map.shards, 1)
        ),
        len(shard_map.shards),
    )


def describe_label(label: Label) -> str:
    """Return the route, size and slots of a parcel."""
    return (
        f"parcel {label.entry} from shard {label.source} to {label.target}, {label.size} "
        f"bytes, slots {describe_slots(label.slots)}"
    )


def describe_slots(slots: int) -> str:
    """Return a set of slots as ranges, such as `3 7-9`."""
    runs = [
        [slot for _, slot in run]
        for _, run in groupby(enumerate(shards.slots_in(slots)), lambda pair: pair[1] - pair[0])
    ]
    return describe_list(
        (f"{run[0]}-{run[-1]}" if run[1:] else str(run[0]) for run in runs), len(runs)
    )


def view(payload: bytes) -> str:
    """Return the result of a SHARDS."""
    found = shards.decode_view(payload)
    if not found.number:
        return "not sharded"
    return (
        f"{'restored ' if found.is_restored else ''}shard {found.number}, map "
        + describe_map(found.map)
        + (f", {describe_label(found.parcel)}" if found.parcel else "")
    )


def map_command(command: bytes) -> str:
    """Return the arguments of a MAP."""
    number, shard_map, resumes = shards.decode_map_command(command)
    return f"for shard {number} {describe_map(shard_map)}" + (" resume" if resumes else "")


def take_over(command: bytes) -> str:
    """Return the arguments of a TAKE_OVER."""
    counter, entry, seen, rows = shards.decode_take_over(command)
    return (
        f"slots {describe_slots(shards.set_of(slot for slot, _ in rows))} in map version "
        f"{seen.version} counter {counter}" + (f" parcel {entry}" if entry else "")
    )


def counter(payload: bytes) -> str:
    """Return the result of a TAKE_OVER."""
    return f"counter {shards.decode_take_over_result(payload)}"


def sizes(command: bytes) -> str:
    """Return the arguments of a SIZES."""
    return f"of slots {describe_slots(moves.decode_sizes(command))}"


def slot_loads(payload: bytes) -> str:
    """Return the result of a SIZES."""
    rows = moves.decode_sizes_result(payload).slots
    return describe_list((f"slot {row.slot}: {row.load.size} bytes" for row in rows), len(rows))


def pack(command: bytes) -> str:
    """Return the arguments of a PACK."""
    slots, target, count, limit = moves.decode_pack(command)
    return (
        f"{f'up to {count} of ' if count else ''}slots {describe_slots(slots)} for shard "
        f"{target} limit {limit}"
    )


def packed(payload: bytes) -> str:
    """Return the result of a PACK."""
    slots, size, obstacles = moves.decode_packed(payload)
    left = describe_list(
        (f"{each.reason.name} {describe_name(each.name)}" for each in obstacles), len(obstacles)
    )
    return f"slots {describe_slots(slots)} {size} bytes" + (
        f" obstacles {left}" if obstacles else ""
    )


def parcel(command: bytes) -> str:
    """Return the arguments of a PARCEL."""
    entry, number = moves.decode_parcel(command)
    return f"{entry} chunk {number}"


def chunk(command: bytes) -> str:
    """Return the arguments of a CHUNK."""
    label, number, _ = moves.decode_chunk(command)
    return f"{number + 1} of {label.chunks} of {describe_label(label)}"


def next_chunk(payload: bytes) -> str:
    """Return the result of a CHUNK."""
    number = moves.decode_chunk_result(payload)
    return "installed" if number == moves.INSTALLED else f"has {number} chunks"


def drop(command: bytes) -> str:
    """Return the arguments of a DROP."""
    return describe_label(moves.decode_drop(command))


def token_copy(command: bytes) -> str:
    """Return the arguments of a TOKEN_COPY."""
    serial, revoked, rows = tokens.decode_token_copy(command)
    return (
        f"up to serial {serial} add {describe_list(map(describe_token, rows), len(rows))} "
        f"revoke {describe_list((f'{each:016x}' for each in revoked), len(revoked))}"
    )
