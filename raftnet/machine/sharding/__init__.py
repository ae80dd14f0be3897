"""A machine as one shard of a store (sharding.md, Sharding).

Each name belongs to one of 1,024 *slots*, and the *map* says which shard owns each slot. A set of
slots is an integer with one bit for each. Slots move between shards in a *parcel*: a snapshot of
their contents. A *slot session* is a client's session that belongs to a slot, its *home*, and moves
with that slot.

table.py        the map, the parcels, and the check that a request's slots are here
operations.py   the handlers of the commands
maps.py         what MAP does
parcels.py      what PACK, CHUNK and DROP do
takeover.py     what TAKE_OVER does
loads.py        the size and the memory of each kind of item
survey.py       which names are in which slot, and which slots can move
transfer.py     taking slots out of one machine and adding them to another
times.py        shifting the times of a parcel to the target's clock
"""
