"""A silent machine: a node that is frozen, or whose packets are dropped."""
