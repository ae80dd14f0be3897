"""The commands for a secured cluster (docs/operating/security.md): secret, token and pipe.

The *secret file* gives full access to a cluster. A *token* is a named credential with limited
rights, which is derived from the secret. A client gets its token as part of a raftnet:// URL.

`output.readable` is true if stdout is a terminal and --json is not given. `output.for_people` also
requires that stderr is a terminal.
"""

import argparse
import re
import time

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument, resume_option
from raftnet.cli.exitstatus import DONE, NOTHING_THERE
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
from raftnet.errors import MalformedError, RaftnetError
from raftnet.report.jsonforms import Object, text_object
from raftnet.security.credentials import AWS_REGION, read_url, split_token
from raftnet.termination import cleanup_before_termination
from raftnet.wire.text.describevalues import describe_name

COMMANDS = Commands()
_NAME = argument("name", metavar="TOKEN_NAME", help="the token's name, as shown by `token list`")
# No quotes work with both a shell and an env file, so only characters that need none are allowed.
_ENDPOINT = re.compile(
    r"https?://(?:[\w.-]+|\[[0-9a-f:.]+\])(?::(?P<port>\d{1,5}))?(?:/[\w./-]*)?",
    re.ASCII | re.IGNORECASE,
)

COMMANDS.add(
    "secret",
    (Section.CLUSTER, 8, "create the secret file that secures a cluster"),
    "Create the secret file that secures a cluster.",
    at_prompt=False,
    examples=("secret new cluster.secret",),
)


@COMMANDS.add(
    "secret new",
    None,
    "Create a new secret file. This command needs the openssl program, and "
    "does not contact any node. Copy the file to each node's machine, and start the nodes with "
    "--secret FILE. Anyone who can read the file has full access to the cluster.",
    argument(
        "file",
        metavar="FILE",
        type=kinds.secret_file,
        help="the file to create; it must not exist yet",
    ),
    at_prompt=False,
    needs_cluster=False,
    shows_progress=False,
    examples=("secret new cluster.secret",),
)
def new_secret(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Write a new secret file."""
    from raftnet.security.generating import create_secret  # slow to load, seldom needed

    with cleanup_before_termination():  # a signal must not leave temporary key files behind
        create_secret(arguments.file)
    if output.as_json:
        output.document({"file": arguments.file})
    elif output.for_people:
        output.say(
            f"created {arguments.file}: copy it to each node's machine, and start the nodes "
            "with --secret FILE"
        )
    return DONE


COMMANDS.add(
    "token",
    (Section.CLUSTER, 9, "manage access tokens (create, list, url, revoke)"),
    "Manage the access tokens that programs use to connect to a secured cluster.",
    examples=("token create shop --secret cluster.secret", "token list --secret cluster.secret"),
)


@COMMANDS.add(
    "token create",
    None,
    "Create a token and print its URL. Clients use the URL in RAFTNET_URL or "
    "with -s. This command needs --secret.",
    argument(
        "name",
        metavar="NEW_NAME",
        help="a name for the token: up to 63 characters from a-z, 0-9, _ and -",
    ),
    argument(
        "--role",
        metavar="ROLE",
        choices=("send", "read", "write", "admin"),
        default="write",
        help="send, read, write or admin; send can only enqueue and read the results of jobs; "
        "write can read and change queues and keys; admin can also change the membership, take "
        "backups, and list and revoke tokens (default: write)",
    ),
    argument(
        "--prefix",
        metavar="TEXT",
        default="",
        help="allow only the queues, keys and locks "
        "whose names start with this text; not available for the admin role (default: all "
        "names)",
    ),
    argument(
        "--expires",
        metavar="TIME",
        type=kinds.duration,
        help="the token's lifetime, such as 12h or 90d (default: never expires)",
    ),
    resume_option(),
    examples=(
        "token create shop --prefix shop. --secret cluster.secret",
        "token create web --role send --secret cluster.secret",
        "token create audit --role read --secret cluster.secret",
    ),
)
def create_token(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Create a token and print its URL."""
    _check_secret(client)
    url = client.create_token(arguments.name, arguments.role, arguments.prefix, arguments.expires)
    return _print_url(url, arguments, output)


@COMMANDS.add(
    "token list",
    None,
    "List each token's name, role, prefix and expiry time (UTC). This command needs the "
    "admin role.",
    examples=("token list --secret cluster.secret",),
)
def list_tokens(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print the tokens, including expired ones."""
    tokens = client.tokens()
    if output.as_json:
        objects = []
        for token in tokens:
            fields: Object = {"name": token.name, "role": token.role.name.lower()}
            fields |= text_object("prefix", token.prefix)
            fields["expires_ms"] = token.expires_ms or None
            objects.append(fields)
        output.document(objects)
        return DONE
    rows: list[tuple[str | bytes, ...]] = []
    if output.readable:
        rows.append(("NAME", "ROLE", "PREFIX", "EXPIRES"))
    for token in tokens:
        role = token.role.name.lower()
        rows.append((token.name, role, describe_name(token.prefix), _expiry(token.expires_ms)))
    output.rows(rows)
    return DONE


def _expiry(expires_ms: int) -> str:
    """Format a token's expiry time, given in Unix milliseconds; 0 means that it never expires."""
    if not expires_ms:
        return "never"
    text = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(expires_ms // 1000))
    if expires_ms <= 1000 * time.time():
        return f"{text} (expired)"
    return text


@COMMANDS.add(
    "token url",
    None,
    "Print the URL of an existing token. The URL is built from the first "
    "--secret file and the addresses of the current members.",
    _NAME,
    argument(
        "--aws",
        metavar="ENDPOINT",
        help="instead of the URL, print the five environment variables with which an AWS SDK "
        "uses SQS with this token; ENDPOINT is the http:// or https:// URL of a web process "
        "that was started with --secret",
    ),
    examples=(
        "token url shop --secret cluster.secret",
        "token url shop --aws http://localhost:8080",
    ),
)
def token_url(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print an existing token as a URL, or as the environment of an AWS SDK."""
    if arguments.aws is not None:
        _check_endpoint(arguments.aws)
    _check_secret(client)
    url = client.token_url(arguments.name)
    if arguments.aws is None:
        return _print_url(url, arguments, output)
    _, credential = read_url(url)
    key_id, secret_key = split_token(credential.token)
    variables = {
        "AWS_ENDPOINT_URL": arguments.aws,
        "AWS_ACCESS_KEY_ID": key_id,
        "AWS_SECRET_ACCESS_KEY": secret_key,
        "AWS_DEFAULT_REGION": AWS_REGION,
        "AWS_REGION": AWS_REGION,
    }
    if output.as_json:
        output.document(variables)
    else:
        output.lines([f"{name}={value}" for name, value in variables.items()])
    return DONE


def _check_endpoint(text: str) -> None:
    """Raise MalformedError unless the value of --aws is a plain HTTP or HTTPS URL.

    The error does not show the value, which may contain a secret key.
    """
    match = _ENDPOINT.fullmatch(text)
    if match is None or not 1 <= int(match["port"] or 80) <= 65535:
        raise MalformedError(
            "--aws needs the web process's URL, such as http://localhost:8080 or "
            "https://HOST:PORT, without a login, a query or special characters"
        )


def _check_secret(client: Client) -> None:
    """Raise RaftnetError unless the client was given the cluster's secret file."""
    if not client.endpoint.secret_key:
        raise RaftnetError(
            "this command needs the cluster's secret file, because tokens are "
            "derived from it: add --secret FILE"
        )


def _print_url(url: str, arguments: argparse.Namespace, output: Output) -> int:
    """Print a token's URL, and return the exit status."""
    if output.as_json:
        output.document({"name": arguments.name, "url": url})
    else:
        output.line(url)
    return DONE


@COMMANDS.add(
    "token revoke",
    None,
    "Delete a token and close its connections. This command needs "
    "the admin role. Exits with status 3 if the token does not exist.",
    _NAME,
    resume_option(),
    examples=("token revoke shop --secret cluster.secret",),
)
def revoke_token(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Revoke a token."""
    existed = client.revoke_token(arguments.name)
    if output.as_json:
        output.document({"name": arguments.name, "revoked": existed})
    if not existed:
        output.say(f"no token is named {arguments.name}: `token list` shows the names")
        return NOTHING_THERE
    if output.for_people:
        output.say(f"revoked the token {arguments.name}")
    return DONE


@COMMANDS.add(
    "pipe",
    (Section.SHELL, 3, "open a raw connection to a node (like netcat, with TLS)"),
    "Send stdin to a node and copy its replies to stdout, like nc -N. With a URL or --secret, the "
    "command first sets up TLS and authenticates; the authentication reply is not printed. The "
    "command exits when the node closes the connection. The --timeout applies only to connecting.",
    argument(
        "address",
        metavar="ADDRESS",
        type=kinds.node_address,
        help="the node's address, as host:port",
    ),
    at_prompt=False,
    shows_progress=False,
    stray_word="port",  # the error for `HOST PORT` suggests HOST:PORT
    examples=("pipe 127.0.0.1:5001 < request.bin",),
)
def pipe(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Copy bytes between the standard streams and a node."""
    from raftnet.cli.lines.piping import Pipe  # seldom needed

    node = client.endpoint.only(arguments.address)
    connect_deadline = clock() + client.timeout_s
    Pipe(node, connect_deadline).run(output)
    return DONE
