"""The process that serves zatt's own clients for a node (network/foreignprotocol.py starts it).

The process's stdin is a socket, over which the node passes it each connection. The process exits
when that socket closes, which happens when the node exits. A connection carries one request and one
answer. A request may arrive in pieces, and have up to REQUEST_BYTES_MAX bytes. A client is
disconnected if it is silent for SILENT_S, or needs more than REQUEST_S for its request.
"""

import asyncio
import contextlib
import os
import signal
import socket
import sys
import time

from raftnet.client.core.endpoint import Endpoint
from raftnet.config import WireConfig
from raftnet.errors import MalformedError, RaftnetError
from raftnet.zatt.answers import Answers
from raftnet.zatt.messagepack import Incoming, pack

REQUEST_BYTES_MAX = WireConfig().request_bytes_max
SILENT_S = 10.0  # the longest time without progress in reading or writing
REQUEST_S = 60.0  # the longest time for receiving a whole request
_READ_BYTES = 65_536
_WRITE_BYTES = 262_144
_CONNECTIONS_MAX = 1_000  # further connections are closed at once
_SAY_AGAIN_S = 10.0  # a line is not logged again within this time
_TOO_LARGE = pack({"type": "result", "success": False})


class Helper:
    """Serves the connections that one node passes on. `addresses` are that node's addresses."""

    def __init__(self, addresses: list[str]) -> None:
        # zatt's protocol has no credentials. An Endpoint takes none from the environment either.
        endpoint = Endpoint(tuple(dict.fromkeys(addresses)))  # without repeated addresses
        self._answers = Answers(endpoint, self.say)
        self._connection_tasks: set[asyncio.Task[None]] = set()
        self._logged_at: dict[str, float] = {}  # when each recent line was logged

    def say(self, text: str) -> None:
        """Log a line for the node's operator, unless the same line was logged recently."""
        now = time.monotonic()
        self._logged_at = {
            line: logged_at
            for line, logged_at in self._logged_at.items()
            if now - logged_at < _SAY_AGAIN_S
        }
        if text not in self._logged_at:
            self._logged_at[text] = now
            with contextlib.suppress(OSError):  # nobody reads stderr any more
                print(f"zattd: {text}", file=sys.stderr, flush=True)

    def take(self, node: socket.socket) -> None:
        """Start serving each connection that the node has passed on. Exit if the node has gone.

        The node sends each connection over the socket `node`, as a file descriptor with one byte.
        """
        while True:
            try:
                data, descriptors, _, _ = socket.recv_fds(node, bufsize=1, maxfds=1)
            except BlockingIOError:
                return
            except OSError:
                data = b""
                descriptors = []
            if not data:  # the node has closed its socket
                os._exit(0)
            for descriptor in descriptors:
                sock = socket.socket(fileno=descriptor)
                if len(self._connection_tasks) >= _CONNECTIONS_MAX:
                    self.say(
                        f"refused a zatt client: the limit of {_CONNECTIONS_MAX} connections "
                        "is reached"
                    )
                    sock.close()
                    continue
                task = asyncio.create_task(self._serve(sock))
                self._connection_tasks.add(task)
                task.add_done_callback(self._connection_tasks.discard)

    async def _serve(self, sock: socket.socket) -> None:
        """Read one request from a connection, answer it, and close the connection."""
        sock.setblocking(False)
        reader, writer = await asyncio.open_connection(sock=sock)
        try:
            request = await _read_request(reader)
            if request is None:  # it is too large
                self.say(f"refused a request larger than {REQUEST_BYTES_MAX} bytes")
                await _write(writer, _TOO_LARGE)
                writer.write_eof()
                # Closing with unread input would reset the connection, and lose the answer.
                await _discard_input(reader)
            else:
                await _write(writer, await self._answers.answer(request))
        except TimeoutError:
            self.say("a zatt client timed out; closing its connection")
        except EOFError:
            pass  # the client has closed the connection before its request was complete
        except (OSError, RaftnetError) as error:
            self.say(f"cannot reply to a zatt client: {error}")
        finally:
            await _close(writer)


async def _read_request(reader: asyncio.StreamReader) -> bytes | None:
    """Return a complete request, or None if it is too large. Raises EOFError or TimeoutError."""
    incoming = Incoming()
    async with asyncio.timeout(REQUEST_S):
        while len(incoming.data) <= REQUEST_BYTES_MAX:
            async with asyncio.timeout(SILENT_S):
                piece = await reader.read(_READ_BYTES)
            if not piece:
                raise EOFError
            if incoming.add(piece):  # the MessagePack value is complete
                return bytes(incoming.data)
    return None


async def _write(writer: asyncio.StreamWriter, answer: bytes) -> None:
    """Send an answer in pieces. Raises TimeoutError if a piece is not taken within SILENT_S."""
    for begin in range(0, len(answer), _WRITE_BYTES):
        writer.write(memoryview(answer)[begin : begin + _WRITE_BYTES])
        async with asyncio.timeout(SILENT_S):
            await writer.drain()


async def _discard_input(reader: asyncio.StreamReader) -> None:
    """Read and drop all input until the client closes. Raises TimeoutError after SILENT_S."""
    async with asyncio.timeout(SILENT_S):
        while await reader.read(_READ_BYTES):
            pass


async def _close(writer: asyncio.StreamWriter) -> None:
    """Close a connection once its output is sent, or abort it if that fails or times out."""
    writer.close()
    try:
        async with asyncio.timeout(SILENT_S):
            await writer.wait_closed()
    except OSError, TimeoutError:
        writer.transport.abort()


async def _run(addresses: list[str]) -> None:
    """Serve the connections that arrive on stdin. `addresses` are those of the node itself."""
    node = socket.socket(fileno=os.dup(0))
    node.setblocking(False)
    helper = Helper(addresses)
    # `take` accepts the connections that the node passes on, and exits when the node has gone.
    asyncio.get_running_loop().add_reader(node, helper.take, node)
    await asyncio.Event().wait()  # forever


def main() -> None:
    """Run the process. Its command-line arguments are the addresses of the node."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the node
    try:
        asyncio.run(_run(sys.argv[1:]))
    except MalformedError as error:
        sys.exit(f"zattd: {error}")


if __name__ == "__main__":
    main()
