"""Polls the nodes for the dashboard, the metrics and the health check: see observer.py."""
