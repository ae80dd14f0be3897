"""A seeded simulation of a pool: its real core and broker, and the real state machine."""
