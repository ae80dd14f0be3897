"""Counts and encodes the figures that worker pools and Celery workers publish, without I/O.

values/poolfigures.py reads their format (stored-formats.md, Figures).
"""
