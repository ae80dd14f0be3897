"""The table of STATISTICS_REPLY with the queues that use the most of each resource."""

LARGEST, LARGEST_NAMED = "largest_queues", 3    # the table has so many queues for each resource
LARGEST_COLUMNS = ("memory_bytes", "disk_bytes", "dedup_ids", "messages")
