"""The modules of the measuring tools.

loads/          bench.py and count.py
comparison/     compare.py: etcd, RabbitMQ and NATS, and the load generator in C
experiments/    experiment.py
uses/           wide.py
"""
