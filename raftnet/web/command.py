"""`raftnet web`: serves the HTTP API and the dashboard of a cluster, until Ctrl-C.

The exit status is 0 after a stop, and 2 for wrong arguments. It is 1, with one line of explanation,
if the process cannot listen or use the certificate, or if a different cluster has replaced the
original one at its addresses.

The process prints its address on stdout. After that, it prints only its own problems and changes of
its certificate, on stderr. SIGHUP reloads the certificate, and ends the process only if its
terminal was closed.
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
from raftnet.web.dashboard.othershards import OtherShards
from raftnet.web.dashboard.rings import default_folder, default_path
from raftnet.web.dashboard.routes import ROUTES as PAGE_ROUTES
from raftnet.web.dashboard.stream import Stream
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Request, Work
from raftnet.web.http.server import HttpServer
from raftnet.web.service import Service
from raftnet.web.shares import Shares
from raftnet.web.sqs.dispatcher import Dispatcher, is_aws_request
from raftnet.wire.address import format_address, parse_address

if TYPE_CHECKING:
    from raftnet.web.renewal import ServedCertificate

_PROGRAM = WEB_COMMAND.removeprefix("python3 tools/")
_LOOPBACK_V4 = "127.0.0.1"
_LOOPBACK_V6 = "::1"
_PORT = 8080
_THREADS_MAX = 1_000  # so that no answer waits for the slow calls of other requests
# File descriptors that are not available for HTTP connections:
_OWN_DESCRIPTORS = 100  # for the process's client, its log, and connections that are refused
_TOKEN_DESCRIPTORS = 6 * CALLERS_MAX  # per token: one for each of five nodes, and a client
_SHARDS_DESCRIPTORS = 34 * CALLERS_MAX  # per token: further ones, for ten shards of three nodes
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
    """Serve until a signal arrives, and return the exit status."""
    parser = _parser()
    # `meant_words` corrects mistakes that come from copying a command, such as long dashes.
    arguments = parser.parse_args(meant_words(argv, lambda: names_of(parser)))
    host, port = arguments.listen
    logging.basicConfig(format=f"{_PROGRAM}: %(asctime)s %(levelname)s %(message)s")
    try:
        endpoint = endpoint_of(arguments.servers or None, secret=arguments.secret)
    except MalformedError as error:
        parser.error(str(error))
    is_unprotected = not is_loopback(host) and not endpoint.credentials
    if is_unprotected and not arguments.insecure:
        parser.error(
            f"{format_address(host, port)} is not a loopback address, and clients would "
            "not be authenticated: use --secret or a raftnet:// URL, or add --insecure if "
            "you trust everyone who can reach that address"
        )
    if arguments.read_only is None:  # neither --read-only nor --no-read-only was given
        arguments.read_only = is_unprotected
    try:
        certificate = _https(arguments, endpoint)
    except RaftnetError as error:
        print(f"{_PROGRAM}: {hide_tokens(str(error))}", file=sys.stderr)
        return 1
    return asyncio.run(_serve(endpoint, arguments, certificate))


def _https(arguments: argparse.Namespace, endpoint: Endpoint) -> ServedCertificate | None:
    """Return the certificate to serve, or None for plain HTTP. Raises RaftnetError."""
    host, port = arguments.listen
    folder = arguments.https
    if folder is None:
        if is_loopback(host) or arguments.insecure:
            return None
        # HTTPS is the default here. Keep the certificate next to the file of the dashboard's plots.
        if arguments.plots:
            parent = os.path.dirname(arguments.plots)
        else:
            parent = default_folder(endpoint.servers)
        folder = os.path.join(parent, f"web-{port}.https")
    from raftnet.web import renewal  # Python may be built without ssl

    return renewal.ServedCertificate(
        folder,
        host,
        arguments.allowed_host,
        lambda text: print(f"{_PROGRAM}: {text}", file=sys.stderr),
    )


async def _serve(
    endpoint: Endpoint, arguments: argparse.Namespace, certificate: ServedCertificate | None
) -> int:
    """Run the server until it is stopped, and then exit the process. Return 1 if it cannot
    listen."""
    loop = asyncio.get_running_loop()
    stopped = asyncio.Event()
    loop.set_default_executor(ThreadPoolExecutor(_THREADS_MAX))
    for number in (signal.SIGINT, signal.SIGTERM):
        # not loop.add_signal_handler, which Windows lacks
        signal.signal(number, lambda *_: loop.call_soon_threadsafe(stopped.set))
    _handle_sighup(stopped, certificate)
    wrap = certificate.wrap if certificate else None  # adds TLS to a connection
    is_https = wrap is not None
    host, port = arguments.listen
    has_tokens = bool(endpoint.credentials)
    async with (
        AsyncClient(endpoint, nobody=stay_silent) as client,  # no warning if no node is reachable
        contextlib.AsyncExitStack() as stack,
    ):
        if certificate:
            renewal_task = asyncio.create_task(certificate.follow())
            stack.callback(renewal_task.cancel)
        limits = Limits(connections_max=_connections_max(has_tokens))
        service = Service(client, shares=Shares(limits))  # Shares divides the limits among shards
        router = Router((*ROUTES, *PAGE_ROUTES))
        api: TokenDispatcher | Api
        if has_tokens:
            callers = await stack.enter_async_context(Callers(service, router))
            api = TokenDispatcher(callers, service)
        else:
            callers = None
            api = Api(service, router)
        guard = Guard(is_loopback(host), arguments.allowed_host, arguments.read_only, has_tokens)
        sqs = Dispatcher(service, callers, guard, is_https)

        def begin(head: Request) -> Work | asyncio.Future[Work]:
            if is_aws_request(head):
                return sqs.begin(head)
            guard.check(head)
            return api.begin(head)

        server = HttpServer(begin, limits, wrap)
        try:
            bound_host, bound_port = await server.listen(host, port)
        except OSError as error:
            text = _listen_error_text(error, format_address(host, port))
            print(f"{_PROGRAM}: {text}", file=sys.stderr)
            return 1
        # `service.page` is the dashboard's stream of updates. Create it before the next `await`
        # lets a request in: the Service of a token copies it once, and would otherwise keep None.
        plots_path = arguments.plots or default_path(client.servers, port)
        service.page = Stream(
            service.observer,
            plots_path,
            arguments.read_only,
            OtherShards(service.store, service.report_of),
        )
        replaced = service.page.replaced  # gets an error text if the cluster is replaced
        replaced.add_done_callback(lambda _: stopped.set())
        if host == _LOOPBACK_V4:  # some clients try only ::1 for localhost, so listen there too
            with contextlib.suppress(OSError):
                await server.listen(_LOOPBACK_V6, bound_port)
        async with service.page:
            _print_url(bound_host, bound_port, is_https)
            await stopped.wait()
            await server.close()
            # Wait until the messages that were just dequeued are acknowledged to the cluster.
            await service.acks.settled(limits.stop_s)

    status = 0
    if replaced.done():
        print(f"{_PROGRAM}: {replaced.result()}", file=sys.stderr, flush=True)
        status = 1
    os._exit(status)  # a normal exit would wait for the threads of DNS lookups


def _handle_sighup(stopped: asyncio.Event, certificate: ServedCertificate | None) -> None:
    """Let SIGHUP load the certificate, or stop the process if its terminal was closed."""
    if not hasattr(signal, "SIGHUP"):  # Windows
        return
    loop = asyncio.get_running_loop()
    has_nohup = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
    terminals = []  # those of stdin, stdout and stderr that are a terminal at the start
    if not has_nohup:
        terminals = [descriptor for descriptor in range(3) if os.isatty(descriptor)]

    def hang_up() -> None:
        is_terminal_closed = not all(map(os.isatty, terminals))
        if is_terminal_closed:
            stopped.set()
        elif certificate:
            certificate.asked.set()  # wakes the task that reloads the certificate

    signal.signal(signal.SIGHUP, lambda *_: loop.call_soon_threadsafe(hang_up))


def _listen_error_text(error: OSError, address: str) -> str:
    if error.errno == errno.EADDRINUSE:
        return (
            f"{address} is already in use: stop the process that listens there, or choose "
            "another port with --listen"
        )
    if isinstance(error, socket.gaierror):
        return (
            f"cannot listen on {address}: the host name does not resolve to an address of this "
            "machine"
        )
    return f"cannot listen on {address}: {os.strerror(error.errno or 0)}"


def _connections_max(has_tokens: bool) -> int:
    """Raise the limit on open files as needed, and return how many HTTP connections it allows."""
    wanted = Limits().connections_max
    try:
        from raftnet.server.system.descriptors import allow_descriptors
    except ModuleNotFoundError:  # Windows, which has no such limit
        return wanted
    # Besides the HTTP connections, the process needs descriptors for itself, and for each token's
    # connections to the nodes. `allow_descriptors` raises the limit, and returns the new one.
    for_tokens = _TOKEN_DESCRIPTORS if has_tokens else 0
    needed = wanted + for_tokens + _OWN_DESCRIPTORS
    available = allow_descriptors(needed) - _OWN_DESCRIPTORS
    if has_tokens:  # if possible, get more in case the tokens must connect to several shards
        allow_descriptors(needed + _SHARDS_DESCRIPTORS)
    # HTTP connections and tokens share the available descriptors in proportion to their needs.
    return max(1, available * wanted // (wanted + for_tokens))


def _print_url(host: str, port: int, is_https: bool) -> None:
    """Print a URL of the server that a browser on this machine can open."""
    scheme = "https" if is_https else "http"
    loopback_for_wildcard = {"0.0.0.0": _LOOPBACK_V4, "::": _LOOPBACK_V6}
    address = format_address(loopback_for_wildcard.get(host, host), port)
    with contextlib.suppress(OSError):  # stdout may be a closed pipe, which does no harm
        print(f"raftnet web: open {scheme}://{address}/", flush=True)


class _Parser(RepeatWarningParser):
    def error(self, message: str) -> NoReturn:
        """Print the error, with a hint for a misspelled option, and exit with status 2."""
        # The message may be, for example, "unrecognized arguments: --lisen=80".
        kind, _, words = message.partition(": ")
        if kind == "unrecognized arguments":
            before_value, _, _ = words.partition("=")
            first_word = before_value.split()[0]
            message += did_you_mean(first_word, self._option_string_actions)
        super().error(message)


def _parser() -> argparse.ArgumentParser:
    if IS_CHECKOUT:
        plots_folder = "in raftnet-data, if the nodes store their data there"
    else:
        plots_folder = "in ~/.local/share/raftnet"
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
        type=_read_servers,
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
        type=_read_listen_address,
        default=(_LOOPBACK_V4, _PORT),
        help="address to listen on, as HOST:PORT or PORT; port 0 picks a free port "
        f"(default: {_LOOPBACK_V4}:{_PORT})",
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
        f"(default: web-PORT.plots {plots_folder})",
    )
    parser.add_argument("--version", action="version", version=f"raftnet {VERSION}")
    return parser


def _read_servers(text: str) -> list[str] | str:
    """Parse `--servers`: return a raftnet:// URL unchanged, or else a list of addresses."""
    try:
        if is_url(text):
            return text
        return read_addresses(text)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def _read_listen_address(text: str) -> tuple[str, int]:
    """Parse `--listen`, which is HOST:PORT or a port alone. The port may be 0."""
    address = text
    only_port = re.fullmatch(r"\s*:?(\d+)\s*", text)
    if only_port:
        address = f"{_LOOPBACK_V4}:{only_port[1]}"
    # `read_address` refuses port 0, so parse the address with port 1 in its place.
    without_port_0 = re.sub(r":0+(/?\s*)$", r":1\1", address)
    try:
        host, port = parse_address(read_address(without_port_0))
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error
    if without_port_0 != address:
        return host, 0
    return host, port
