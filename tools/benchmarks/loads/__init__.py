"""The parts of bench.py and count.py."""
