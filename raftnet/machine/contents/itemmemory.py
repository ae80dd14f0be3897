"""The memory of an item in bytes, in addition to its own bytes. These are estimates, for the
admission of requests (node/capacity/memorygrowth.py) and of moves (sharding/loads.py)."""

PLAIN_BYTES = 110  # a plain message in a queue
SESSION_BYTES = 700
WAIT_BYTES = 2_600  # a waiting consumer, including the queue that it may create
SPECIAL_BYTES = 400  # extra for a dead letter, or a message with a time to live, a delay or tags
GROUP_BYTES = 150
KEY_BYTES = 400  # a key; also a job, a deduplication id or a subscription
LEASE_BYTES = 550
EVENT_BYTES = 200
QUEUE_BYTES = 2_200
INDEX_BYTES = 1_800  # the containers for a queue's first special message, or for a priority
RECORD_BYTES = 1_000  # a schedule, a token
