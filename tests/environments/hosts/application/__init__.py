"""The files that long_hosts.py copies into the folder in which a host runs."""
