"""The process that serves zatt's own clients for a node (network/foreignprotocol.py starts it).

Rules: it gets each connection through its stdin, a socket, and ends with that: when the node does.
A connection brings one request and takes one answer. Requests may come in pieces, up to
REQUEST_BYTES_MAX. Whoever is silent for SILENT_S, or needs REQUEST_S for a request, is dropped.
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
SILENT_S = 10.0  # without a byte, either way
REQUEST_S = 60.0  # from its first byte to its last
_READ_BYTES = 65_536
_WRITE_BYTES = 262_144
_CONNECTIONS_MAX = 1_000  # more are closed at once
_SAY_AGAIN_S = 10.0  # the same line
_TOO_LARGE = pack({"type": "result", "success": False})


class Helper:
    """`said`: when each line was written last."""

    def __init__(self, addresses: list[str]) -> None:
        # zatt's protocol has no credentials. An Endpoint takes none from the environment either.
        self._answers = Answers(Endpoint(tuple(dict.fromkeys(addresses))), self.say)
        self._under_way: set[asyncio.Task[None]] = set()
        self._said: dict[str, float] = {}

    def say(self, text: str) -> None:
        """A line for whoever runs the node."""
        now = time.monotonic()
        self._said = {line: at for line, at in self._said.items() if now - at < _SAY_AGAIN_S}
        if text not in self._said:
            self._said[text] = now
            with contextlib.suppress(OSError):  # nobody is there to be told
                print(f"zattd: {text}", file=sys.stderr, flush=True)

    def take(self, node: socket.socket) -> None:
        """Connections have come from the node; or its end has."""
        while True:
            try:
                data, descriptors, _, _ = socket.recv_fds(node, 1, 1)
            except BlockingIOError:
                return
            except OSError:
                data, descriptors = b"", []
            if not data:
                os._exit(0)
            for descriptor in descriptors:
                sock = socket.socket(fileno=descriptor)
                if len(self._under_way) >= _CONNECTIONS_MAX:
                    self.say(
                        f"refused a zatt client: the limit of {_CONNECTIONS_MAX} connections "
                        "is reached"
                    )
                    sock.close()
                    continue
                task = asyncio.create_task(self._serve(sock))
                self._under_way.add(task)
                task.add_done_callback(self._under_way.discard)

    async def _serve(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        reader, writer = await asyncio.open_connection(sock=sock)
        try:
            request = await _read(reader)
            if request is None:
                self.say(f"refused a request larger than {REQUEST_BYTES_MAX} bytes")
                await _write(writer, _TOO_LARGE)
                writer.write_eof()
                await _ignore(reader)  # or the system would take the answer back
            else:
                await _write(writer, await self._answers.answer(request))
        except TimeoutError:
            self.say("a zatt client timed out; closing its connection")
        except EOFError:
            pass  # it has changed its mind
        except (OSError, RaftnetError) as error:
            self.say(f"cannot reply to a zatt client: {error}")
        finally:
            await _close(writer)


async def _read(reader: asyncio.StreamReader) -> bytes | None:
    """A whole request; None for one that is too large."""
    incoming = Incoming()
    async with asyncio.timeout(REQUEST_S):
        while len(incoming.data) <= REQUEST_BYTES_MAX:
            async with asyncio.timeout(SILENT_S):
                piece = await reader.read(_READ_BYTES)
            if not piece:
                raise EOFError
            if incoming.add(piece):
                return bytes(incoming.data)
    return None


async def _write(writer: asyncio.StreamWriter, answer: bytes) -> None:
    for begin in range(0, len(answer), _WRITE_BYTES):
        writer.write(memoryview(answer)[begin : begin + _WRITE_BYTES])
        async with asyncio.timeout(SILENT_S):
            await writer.drain()


async def _ignore(reader: asyncio.StreamReader) -> None:
    """What still comes, as long as it does."""
    async with asyncio.timeout(SILENT_S):
        while await reader.read(_READ_BYTES):
            pass


async def _close(writer: asyncio.StreamWriter) -> None:
    """When all has left, or does not leave."""
    writer.close()
    try:
        async with asyncio.timeout(SILENT_S):
            await writer.wait_closed()
    except (OSError, TimeoutError):
        writer.transport.abort()


async def _run(addresses: list[str]) -> None:
    node = socket.socket(fileno=os.dup(0))
    node.setblocking(False)
    helper = Helper(addresses)
    asyncio.get_running_loop().add_reader(node, helper.take, node)
    await asyncio.Event().wait()


def main() -> None:
    """The process; its arguments are addresses of the node."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the node
    try:
        asyncio.run(_run(sys.argv[1:]))
    except MalformedError as error:
        sys.exit(f"zattd: {error}")


if __name__ == "__main__":
    main()
