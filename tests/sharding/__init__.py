"""A store of several real clusters: routing, moves, commands, outages and upgrades."""
