"""The one-line texts that show the commands of sharding, and their results, in the log.

describe.py selects them by operation. Names are hashed into *slots*, and the *map* says which shard
owns each slot. A set of slots is an integer with one bit for each.

To move slots, PACK turns them into a *parcel*, which a *label* describes. The parcel is identified
by its *entry*, the log index of that PACK. PARCEL reads one *chunk* of it, CHUNK gives that to the
target shard, and DROP removes the parcel. TAKE_OVER gives a shard the slots of a lost shard.
"""

from raftnet.wire import moves, shards, tokens
from raftnet.wire.shards import Label, ShardMap
from raftnet.wire.text.describeresults import describe_token
from raftnet.wire.text.describevalues import describe_list, describe_name, describe_slots


def describe_map(shard_map: ShardMap) -> str:
    """Describe a map: its version, and each shard with its number of slots and its addresses."""
    shard_texts = []
    for number, shard in enumerate(shard_map.shards, 1):
        text = f"{number}: {shard_map.owners.count(number)} slots at {','.join(shard.addresses)}"
        if shard.is_removed:
            text += " (removed)"
        shard_texts.append(text)
    return f"version {shard_map.version} " + describe_list(shard_texts, len(shard_texts))


def describe_label(label: Label) -> str:
    """Describe a parcel: its source, target, size and slots."""
    return (
        f"parcel {label.entry} from shard {label.source} to {label.target}, {label.size} "
        f"bytes, slots {describe_slots(label.slots)}"
    )


def view(payload: bytes) -> str:
    """Describe the result of a SHARDS."""
    result = shards.decode_view(payload)
    if not result.number:  # the cluster's shard number
        return "not sharded"
    text = f"shard {result.number}, map " + describe_map(result.map)
    if result.is_restored:  # from a backup
        text = "restored " + text
    if result.parcel:
        text += f", {describe_label(result.parcel)}"
    return text


def map_command(command: bytes) -> str:
    """Describe the arguments of a MAP."""
    number, shard_map, resumes = shards.decode_map_command(command)
    text = f"for shard {number} {describe_map(shard_map)}"
    if resumes:  # a shard that was restored from a backup serves requests again
        text += " resume"
    return text


def take_over(command: bytes) -> str:
    """Describe the arguments of a TAKE_OVER."""
    # The receiver's message ids, deliveries and key versions continue from at least `counter`. It
    # executes the command only if its own map is still `expected_map`.
    counter, parcel_entry, expected_map, rows = shards.decode_take_over(command)
    slots = shards.set_of(slot for slot, _ in rows)
    text = f"slots {describe_slots(slots)} in map version {expected_map.version} counter {counter}"
    if parcel_entry:  # the receiver had packed a parcel for the lost shard, and takes it back
        text += f" parcel {parcel_entry}"
    return text


def counter(payload: bytes) -> str:
    """Describe the result of a TAKE_OVER: the shard's highest id, delivery or version counter."""
    return f"counter {shards.decode_take_over_result(payload)}"


def sizes(command: bytes) -> str:
    """Describe the arguments of a SIZES, which asks how large some slots are."""
    return f"of slots {describe_slots(moves.decode_sizes(command))}"


def slot_loads(payload: bytes) -> str:
    """Describe the result of a SIZES: the size of each slot."""
    rows = moves.decode_sizes_result(payload).slots
    return describe_list((f"slot {row.slot}: {row.load.size} bytes" for row in rows), len(rows))


def pack(command: bytes) -> str:
    """Describe the arguments of a PACK."""
    slots, target, count, limit = moves.decode_pack(command)
    text = f"slots {describe_slots(slots)} for shard {target} limit {limit}"
    if count:  # 0 asks for all of the slots
        return f"up to {count} of " + text
    return text


def packed(payload: bytes) -> str:
    """Describe the result of a PACK."""
    slots, size, obstacles = moves.decode_packed(payload)
    text = f"slots {describe_slots(slots)} {size} bytes"
    if obstacles:  # the reasons why some slots were not packed
        obstacle_texts = (
            f"{obstacle.reason.name} {describe_name(obstacle.name)}" for obstacle in obstacles
        )
        text += f" obstacles {describe_list(obstacle_texts, len(obstacles))}"
    return text


def parcel(command: bytes) -> str:
    """Describe the arguments of a PARCEL."""
    entry, number = moves.decode_parcel(command)
    return f"{entry} chunk {number}"


def chunk(command: bytes) -> str:
    """Describe the arguments of a CHUNK."""
    label, number, _ = moves.decode_chunk(command)
    return f"{number + 1} of {label.chunks} of {describe_label(label)}"


def next_chunk(payload: bytes) -> str:
    """Describe the result of a CHUNK: how many chunks the target has, or that it has all."""
    number = moves.decode_chunk_result(payload)
    if number == moves.INSTALLED:
        return "installed"
    return f"has {number} chunks"


def drop(command: bytes) -> str:
    """Describe the arguments of a DROP."""
    return describe_label(moves.decode_drop(command))


def token_copy(command: bytes) -> str:
    """Describe the arguments of a TOKEN_COPY, which copies access tokens to another shard."""
    serial, revoked, rows = tokens.decode_token_copy(command)
    added_text = describe_list(map(describe_token, rows), len(rows))
    revoked_text = describe_list((f"{token_id:016x}" for token_id in revoked), len(revoked))
    return f"up to serial {serial} add {added_text} revoke {revoked_text}"
