"""Streams of messages, one per line: `enqueue -` and `dequeue --follow`."""
