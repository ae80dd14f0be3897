"""A classic daemon: it imports the application, detaches by a double fork, and forks its workers.

    python daemon.py PORT WORKERS

The importing process exits normally. The daemon and its workers end when standard input is closed.
"""

import os
import signal
import sys
from wsgiref.simple_server import make_server

import shop

port, workers = map(int, sys.argv[1:])
server = make_server("127.0.0.1", port, shop.wsgi)
server.socket.listen(100)
if os.fork():
    sys.exit()
os.setsid()
if os.fork():
    sys.exit()
for _ in range(workers):
    if os.fork() == 0:
        server.serve_forever()
sys.stdin.read()
os.killpg(0, signal.SIGKILL)
