"""The commands that stream stdin or stdout: `enqueue -`, `dequeue --follow` and `pipe`."""
