"""General-purpose containers in which no change is slow. They know nothing of queues or keys."""
