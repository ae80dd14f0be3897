"""The tables of STATISTICS_REPLY with the queues and keys that use the most of each resource."""

LARGEST, LARGEST_NAMED = "largest_queues", 3  # the table has so many queues for each resource
LARGEST_COLUMNS = ("memory_bytes", "disk_bytes", "dedup_ids", "messages")
MESSAGE_BYTES, DEDUP_ID_BYTES = 110, 250  # the least memory of each, in these estimates

# A table for each kind of key, with the total in a row without a name, and the largest prefixes.
KEY_TABLES = RESULT_KEYS, STEP_KEYS, PENDING_KEYS, OTHER_KEYS = (
    "result_keys",
    "step_keys",
    "pending_keys",
    "other_keys",
)
KEY_COLUMNS = ("memory_bytes", "keys")
