"""The client's rules without I/O, shared by the blocking and the asyncio client.

- process.py: the one definition of "this process".
- lazyimports.py: completes raftnet's imports when all imports are lazy.
- replacement.py: replaces a session after a pause.
- bursts.py: the rules for bursts of calls, which take turns in blocking/turns.py and aio/turns.py.
- race.py: which node is dialled when (design.md, Staggered dials); blocking/dialling.py and
  aio/dialling.py run these rules.
- choice.py: which cluster a new client uses, if its addresses may lead to several.
- silences.py: remembers the nodes that did not answer.
- routes.py, shardsearch.py: a client's map of the shards; when a link reads it, and when a request
  leaves an unreachable shard.
"""
