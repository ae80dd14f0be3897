"""The data directory: files cut at every byte, flipped at every byte; crashes that lose, tear and
reorder what was not synced; full and failing disks.
"""
