"""A seeded simulation of a pool: its real core and broker, and the real state machine."""

from tests import folder_loader

load_tests = folder_loader(__name__)
