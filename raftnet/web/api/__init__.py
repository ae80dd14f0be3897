"""The routes of `raftnet web`. routes.py says what a route is, table.py has all of them, and
api.py answers requests by them. Each of the other files has the routes of one subject.

The routes also generate /openapi.json.
"""
