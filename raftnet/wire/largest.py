"""The tables of STATISTICS_REPLY with the queues and keys that use the most of each resource."""

LARGEST = "largest_queues"  # the name of the table of queues
LARGEST_NAMED = 3  # how many queues that table has for each resource
LARGEST_COLUMNS = ("memory_bytes", "disk_bytes", "dedup_ids", "messages")
# The least memory that the estimates assume for a message, and for a deduplication id.
MESSAGE_BYTES = 110
DEDUP_ID_BYTES = 250

# A table for each kind of key, with the total in a row without a name, and the largest prefixes.
RESULT_KEYS = "result_keys"
STEP_KEYS = "step_keys"
PENDING_KEYS = "pending_keys"
OTHER_KEYS = "other_keys"
KEY_TABLES = (RESULT_KEYS, STEP_KEYS, PENDING_KEYS, OTHER_KEYS)
KEY_COLUMNS = ("memory_bytes", "keys")
