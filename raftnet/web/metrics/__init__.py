"""What Prometheus scrapes: table.py has all metrics, format.py the text, rising.py the counters of
queues."""
