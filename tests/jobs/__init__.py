"""Groups, limits, results, topics and schedules on real nodes, under crashes and under load."""
