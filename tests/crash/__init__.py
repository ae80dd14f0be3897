"""Real nodes, kill -9 under load."""
