"""Output for people that single commands need: tables, hints and the readable log."""
