"""A seeded simulation of pools: their real cores and brokers, and the real state machine."""

from tests import folder_loader

load_tests = folder_loader(__name__)
