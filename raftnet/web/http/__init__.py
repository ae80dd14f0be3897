"""HTTP/1.1 on asyncio; knows nothing of raftnet. What it hands over is in messages.py."""
