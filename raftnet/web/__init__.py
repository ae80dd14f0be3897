"""raftnet over HTTP: `raftnet web`, a process of its own that uses the library.

http/       HTTP/1.1 on asyncio: connections, limits, deadlines; knows nothing of raftnet
api/        the routes and what each does, by means of AsyncClient
https.py    TLS under those connections, with certificates.py
gate.py     with tokens: hands a request to its caller's API (callers.py, tokenwatch.py)
once.py     requests with an Idempotency-Key
observer/   knows what all nodes tell, for the page and for monitoring
metrics/    the same for Prometheus
page/       the page itself, with its files in static/
streams/    changes as they happen, to readers who come back
"""
