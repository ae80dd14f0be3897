"""The parts of bench.py, clientcost.py, count.py and httpbench.py."""
