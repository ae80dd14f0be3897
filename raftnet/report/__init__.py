"""Results and the cluster's state as text and JSON, for the command line and the web process."""
