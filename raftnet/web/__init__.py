"""raftnet over HTTP: `raftnet web`, a separate process that uses the library.

command.py starts it, and service.py has the state that its requests share.

http/       HTTP/1.1 on asyncio, without any knowledge of raftnet; https.py adds TLS
auth/       tokens, and the checks against cross-site requests
api/        the routes, which use AsyncClient; idempotency.py handles the header Idempotency-Key
joining/    sends the commands of concurrent requests as one
sqs/        the protocol of Amazon SQS
observer/   polls all nodes, for the dashboard and for monitoring
metrics/    the Prometheus metrics
dashboard/  the dashboard, with its files in static/
streams/    streams of changes, which a reader can resume
"""
