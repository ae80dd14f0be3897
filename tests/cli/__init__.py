"""The command line and the prompt, mostly against fake nodes (client/fakenode.py)."""
