"""The data directory: files cut at every byte, flipped at every byte; crashes that lose, tear and
reorder what was not synced; full and failing disks.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
