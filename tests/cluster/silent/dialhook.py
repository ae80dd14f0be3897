"""Records each dial of a process, as a line of JSON in the file that SILENT_DIALS names.

The programs of these tests load a copy of this file as `sitecustomize`, and so do their children.
"""

import json
import os
import socket
import sys
import time

_sockets = {}  # the addresses of those that may still be open, by (descriptor, inode)


def _is_open(descriptor, inode):
    try:
        return os.fstat(descriptor).st_ino == inode
    except OSError:
        return False


def _record(event, arguments):
    if event != "socket.connect" or arguments[0].family != socket.AF_INET:
        return
    sock, (host, port) = arguments
    still_open = []
    for key, address in _sockets.copy().items():
        if _is_open(*key):
            still_open.append(address)
        else:
            _sockets.pop(key, None)
    address = f"{host}:{port}"
    _sockets[sock.fileno(), os.fstat(sock.fileno()).st_ino] = address
    with open(os.environ["SILENT_DIALS"], "a", encoding="utf-8") as file:
        file.write(json.dumps([os.getpid(), time.monotonic(), address, still_open]) + "\n")


sys.addaudithook(_record)
