"""A machine as one shard of a store (design.md, Sharding).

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
