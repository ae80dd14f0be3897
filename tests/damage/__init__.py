"""Damage in the log, the snapshot, meta and identity: what it costs, and what nodes advise."""

from tests import folder_loader

load_tests = folder_loader(__name__)
