"""Tasks: typed functions that run in worker pools."""
