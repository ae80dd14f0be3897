"""The JSON protocol of Amazon SQS, on top of queues, groups and keys (docs/switching/sqs.md).

dispatcher.py   recognises a request, authenticates it, and has the table of operations
signature.py    Signature Version 4
call.py         the argument of an operation; fields.py reads its JSON
errors.py       SQS's typed errors
catalog.py      which queues exist, and the key that stores each queue's attributes and tags
attributes.py   the rules for queue attributes, and the settings that they stand for
queues.py       operations on queues
contents.py     the rules for message bodies and message attributes
sending.py, receiving.py, receipts.py     operations on messages
deadletters.py  the sources of a dead-letter queue, and message move tasks
repeats.py      recent answers of ReceiveMessage, for retries
"""
