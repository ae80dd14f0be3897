"""A store of several real clusters: routing, moves, commands, outages and upgrades."""

from tests import folder_loader

load_tests = folder_loader(__name__)
