"""Counts and encodes the figures that worker pools and Celery workers publish, without I/O.

docs/internals/details.md (Figures) has the format, and values/poolfigures.py reads it.
"""
