"""`raftnet web`: the HTTP API and the page of a cluster, in a process of its own, until Ctrl-C.

Exit status: 0 stopped; 1 cannot listen or use the certificate, or the cluster was replaced, with
one line; 2 wrong arguments. It prints its address on stdout, and after that only its own problems
and changes of its certificate, on stderr. SIGHUP loads the certificate again. It ends the process
only if its terminal was closed.
"""

import argparse
import asyncio
import contextlib
import errno
import logging
import os
import re
import signal
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, NoReturn

from raftnet import IS_CHECKOUT, VERSION, WEB_COMMAND
from raftnet.client.aio.client import AsyncClient
from raftnet.client.core.endpoint import (
    SECRET_VARIABLE,
    SERVERS_DEFAULT,
    SERVERS_VARIABLE,
    URL_VARIABLE,
    Endpoint,
    endpoint_of,
)
from raftnet.client.core.unreachable import stay_silent
from raftnet.errors import MalformedError, RaftnetError
from raftnet.input.addresses import is_loopback, read_address, read_addresses
from raftnet.input.paths import read_path
from raftnet.input.redaction import hide_tokens
from raftnet.input.repeats import RepeatWarningParser
from raftnet.input.suggestions import did_you_mean
from raftnet.input.words import meant_words, names_of
from raftnet.security.credentials import is_url
from raftnet.web.api.api import Api
from raftnet.web.api.routes import Router
from raftnet.web.api.table import ROUTES
from raftnet.web.auth.callers import CALLERS_MAX, Callers
from raftnet.web.auth.crosssite import ALLOW, Guard
from raftnet.web.auth.tokendispatcher import TokenDispatcher
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Request, Work
from raftnet.web.http.server import HttpServer
from raftnet.web.page.othershards import OtherShards
from raftnet.web.page.rings import default_folder, default_path
from raftnet.web.page.routes import ROUTES as PAGE_ROUTES
from raftnet.web.page.stream import Stream
from raftnet.web.service import Service
from raftnet.web.shares import Shares
from raftnet.web.sqs.dispatcher import Dispatcher, is_aws_request
from raftnet.wire.address import format_address, parse_address

if TYPE_CHECKING:
    from raftnet.web.renewal import ServedCertificate

_PROGRAM = WEB_COMMAND.removeprefix("python3 tools/")
_HOST, _HOST_6, _PORT = "127.0.0.1", "::1", 8080
_THREADS_MAX = 1_000  # a look-up of a name may take one of them for half a minute
_OWN_DESCRIPTORS = 100  # of the client, the log, and clients that are refused
_CALLER_DESCRIPTORS = 6 * CALLERS_MAX  # one for each of five nodes, and a client
_SHARDS_DESCRIPTORS = 34 * CALLERS_MAX  # more of the same, for ten shards of three nodes
_EPILOG = f"""\
examples:
  Serve on localhost:8080:
    {WEB_COMMAND} -s 127.0.0.1:5001
  Enqueue a message, and dequeue it:
    curl -d hello localhost:8080/queues/jobs
    curl -X POST localhost:8080/queues/jobs/take

The dashboard is at http://localhost:8080/, and /openapi.json lists all routes.
For Amazon SQS clients, set AWS_ENDPOINT_URL=http://localhost:8080.
"""


def main(argv: list[str]) -> int:
    """Serve until a signal; gives the exit status."""
    parser = _parser()
    arguments = parser.parse_args(meant_words(argv, lambda: names_of(parser)))
    host, port = arguments.listen
    logging.basicConfig(format=f"{_PROGRAM}: %(asctime)s %(levelname)s %(message)s")
    try:
        endpoint = endpoint_of(arguments.servers or None, secret=arguments.secret)
    except MalformedError as error:
        parser.error(str(error))
    is_open = not is_loopback(host) and not endpoint.credentials
    if is_open and not arguments.insecure:
        parser.error(
            f"{format_address(host, port)} is not a loopback address, and clients would "
            "not be authenticated: use --secret or a raftnet:// URL, or add --insecure if "
            "you trust everyone who can reach that address"
        )
    if arguments.read_only is None:
        arguments.read_only = is_open
    try:
        certificate = _https(arguments, endpoint)
    except RaftnetError as error:
        print(f"{_PROGRAM}: {hide_tokens(str(error))}", file=sys.stderr)
        return 1
    return asyncio.run(_serve(endpoint, arguments, certificate))


def _https(arguments: argparse.Namespace, endpoint: Endpoint) -> "ServedCertificate | None":
    """Return the certificate to serve, or None for plain HTTP. Raises RaftnetError."""
    (host, port), folder = arguments.listen, arguments.https
    if folder is None:
        if is_loopback(host) or arguments.insecure:
            return None
        parent = (
            os.path.dirname(arguments.plots)
            if arguments.plots
            else default_folder(endpoint.servers)
        )
        folder = os.path.join(parent, f"web-{port}.https")
    from raftnet.web import renewal  # Python may be built without ssl

    return renewal.ServedCertificate(
        folder,
        host,
        arguments.allowed_host,
        lambda text: print(f"{_PROGRAM}: {text}", file=sys.stderr),
    )


async def _serve(
    endpoint: Endpoint, arguments: argparse.Namespace, certificate: "ServedCertificate | None"
) -> int:
    loop, stopped = asyncio.get_running_loop(), asyncio.Event()
    loop.set_default_executor(ThreadPoolExecutor(_THREADS_MAX))
    for number in (signal.SIGINT, signal.SIGTERM):
        # not loop.add_signal_handler, which Windows lacks
        signal.signal(number, lambda *_: loop.call_soon_threadsafe(stopped.set))
    _handle_sighup(stopped, certificate)
    wrap = certificate.wrap if certificate else None
    (host, port), has_tokens = arguments.listen, bool(endpoint.credentials)
    async with (
        AsyncClient(endpoint, nobody=stay_silent) as client,
        contextlib.AsyncExitStack() as stack,
    ):
        if certificate:
            stack.callback(asyncio.create_task(certificate.follow()).cancel)
        limits = Limits(connections_max=_connections_max(has_tokens))
        service, router = Service(client, shares=Shares(limits)), Router((*ROUTES, *PAGE_ROUTES))
        callers = await stack.enter_async_context(Callers(service, router)) if has_tokens else None
        api = TokenDispatcher(callers, service) if callers else Api(service, router)
        guard = Guard(is_loopback(host), arguments.allowed_host, arguments.read_only, has_tokens)
        sqs = Dispatcher(service, callers, guard, wrap is not None)

        def begin(head: Request) -> Work | asyncio.Future[Work]:
            if is_aws_request(head):
                return sqs.begin(head)
            guard.check(head)
            return api.begin(head)

        server = HttpServer(begin, limits, wrap)
        try:
            found = await server.listen(host, port)
        except OSError as error:
            print(f"{_PROGRAM}: {_reason(error, format_address(host, port))}", file=sys.stderr)
            return 1
        # Before the next `await`, because a token's Service keeps the page that it finds.
        plots = arguments.plots or default_path(client.servers, port)
        service.page = Stream(
            service.observer,
            plots,
            arguments.read_only,
            has_tokens,
            OtherShards(service.store, service.report_of),
        )
        replaced = service.page.replaced
        replaced.add_done_callback(lambda _: stopped.set())
        if host == _HOST:  # localhost may be both, and some clients try only the first one
            with contextlib.suppress(OSError):
                await server.listen(_HOST_6, found[1])
        async with service.page:
            with contextlib.suppress(OSError):  # nobody reads it, and nothing depends on that
                print(
                    f"raftnet web: open {'https' if wrap else 'http'}://"
                    f"{format_address(*_openable(*found))}/",
                    flush=True,
                )
            await stopped.wait()
            await server.close()
            await service.acks.settled(limits.stop_s)
    if replaced.done():
        print(f"{_PROGRAM}: {replaced.result()}", file=sys.stderr, flush=True)
    os._exit(int(replaced.done()))  # the interpreter's own end would wait for look-ups of names


def _handle_sighup(stopped: asyncio.Event, certificate: "ServedCertificate | None") -> None:
    """Let SIGHUP load the certificate, or stop the process if its terminal was closed."""
    if not hasattr(signal, "SIGHUP"):  # Windows
        return
    loop, has_nohup = asyncio.get_running_loop(), signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
    terminals = [] if has_nohup else list(filter(os.isatty, range(3)))

    def hang_up() -> None:
        if not all(map(os.isatty, terminals)):
            stopped.set()
        elif certificate:
            certificate.asked.set()

    signal.signal(signal.SIGHUP, lambda *_: loop.call_soon_threadsafe(hang_up))


def _reason(error: OSError, place: str) -> str:
    if error.errno == errno.EADDRINUSE:
        return (
            f"{place} is already in use: stop the process that listens there, or choose "
            "another port with --listen"
        )
    if isinstance(error, socket.gaierror):
        return (
            f"cannot listen on {place}: the host name does not resolve to an address of this "
            "machine"
        )
    return f"cannot listen on {place}: {os.strerror(error.errno or 0)}"


def _connections_max(has_tokens: bool) -> int:
    """As many as there may be sockets."""
    wanted = Limits().connections_max
    try:
        from raftnet.server.system.descriptors import allow_descriptors
    except ModuleNotFoundError:  # Windows, which has no such limit
        return wanted
    of_callers = _CALLER_DESCRIPTORS if has_tokens else 0
    needed = wanted + of_callers + _OWN_DESCRIPTORS
    free = allow_descriptors(needed) - _OWN_DESCRIPTORS
    if has_tokens:
        allow_descriptors(needed + _SHARDS_DESCRIPTORS)
    return max(1, free * wanted // (wanted + of_callers))


def _openable(host: str, port: int) -> tuple[str, int]:
    """An address that a browser on this machine can open."""
    return {"0.0.0.0": _HOST, "::": _HOST_6}.get(host, host), port


class _Parser(RepeatWarningParser):
    def error(self, message: str) -> NoReturn:
        """Ends the process with status 2."""
        kind, _, words = message.partition(": ")
        if kind == "unrecognized arguments":
            message += did_you_mean(words.partition("=")[0].split()[0], self._option_string_actions)
        super().error(message)


def _parser() -> argparse.ArgumentParser:
    parser = _Parser(
        prog=_PROGRAM,
        description="Serve the HTTP API and the dashboard of a raftnet cluster, until Ctrl-C.",
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "-s",
        "--servers",
        metavar="ADDRESS,...",
        type=_servers,
        help="nodes of the cluster as HOST:PORT,... or a raftnet:// URL (default: "
        f"${URL_VARIABLE}, then ${SERVERS_VARIABLE}, then {SERVERS_DEFAULT})",
    )
    parser.add_argument(
        "--secret",
        metavar="FILE",
        type=read_path,
        action="append",
        help=f"the cluster's secret file (default: ${SECRET_VARIABLE}). While you "
        "rotate the secret, pass both the new and the old file. With a secret or a "
        "URL, every request except /healthz needs a token",
    )
    parser.add_argument(
        "--listen",
        metavar="ADDRESS",
        type=_place,
        default=(_HOST, _PORT),
        help="address to listen on, as HOST:PORT or PORT; port 0 picks a free port "
        f"(default: {_HOST}:{_PORT})",
    )
    parser.add_argument(
        "--https",
        metavar="DIR",
        type=read_path,
        help="serve HTTPS with DIR/cert.pem and DIR/key.pem; a self-signed "
        "certificate is created if neither file exists. Changed files are loaded "
        "automatically, and on SIGHUP. With tokens, HTTPS is the default on a "
        "non-loopback address, and DIR is web-PORT.https next to the plots file",
    )
    parser.add_argument(
        ALLOW,
        metavar="NAME",
        action="append",
        default=[],
        help="also accept requests for this host name, such as a proxy's "
        "queue.example.com (repeatable)",
    )
    parser.add_argument(
        "--insecure",
        action="store_true",
        help="allow plain HTTP on a non-loopback address; without --secret or a "
        "URL, clients are not authenticated",
    )
    parser.add_argument(
        "--read-only",
        action=argparse.BooleanOptionalAction,
        help="refuse every request that changes data, from the API as well as the "
        "dashboard. This is the default on a non-loopback address without --secret "
        "or a URL",
    )
    parser.add_argument(
        "--plots",
        metavar="FILE",
        type=read_path,
        help="file of 3 MB that stores the dashboard's plots across restarts "
        "(default: web-PORT.plots "
        + (
            "in raftnet-data, if the nodes store their data there)"
            if IS_CHECKOUT
            else "in ~/.local/share/raftnet)"
        ),
    )
    parser.add_argument("--version", action="version", version=f"raftnet {VERSION}")
    return parser


def _servers(text: str) -> list[str] | str:
    try:
        return text if is_url(text) else read_addresses(text)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def _place(text: str) -> tuple[str, int]:
    """Where to listen: an address whose port may be 0, or a port alone."""
    port = re.fullmatch(r"\s*:?(\d+)\s*", text)
    full = f"{_HOST}:{port[1]}" if port else text
    any_port = re.sub(r":0+(/?\s*)$", r":1\1", full)
    try:
        host, number = parse_address(read_address(any_port))
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error
    return host, number if any_port == full else 0
