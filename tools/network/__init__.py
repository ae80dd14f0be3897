"""The emulated network of netem.py: hosts, link profiles and the router process."""
