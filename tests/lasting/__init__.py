"""Real nodes over a long time; __main__.py lists the parts."""
