"""The decisions of a worker pool, without I/O or a clock. Start reading at core.py."""
