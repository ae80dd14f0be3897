"""The tools as programs."""
