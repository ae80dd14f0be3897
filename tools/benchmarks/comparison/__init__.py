"""The systems and loads of compare.py."""
