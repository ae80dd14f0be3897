"""Converts arguments, results and events to JSON and back, as their annotations say.

`values.py` converts one value, and `signatures.py` the arguments and the result of a function.
docs/values.md has the rules.
"""
