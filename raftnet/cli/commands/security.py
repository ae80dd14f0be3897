"""The commands for a secured cluster (docs/security.md): secret, token and pipe."""

import argparse
import time

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument, resume_option
from raftnet.cli.exitstatus import DONE, NOTHING_THERE
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
from raftnet.errors import RaftnetError
from raftnet.report.jsonforms import text_object
from raftnet.wire.describevalues import describe_name

COMMANDS = Commands()
_NAME = argument("name", metavar="TOKEN_NAME", help="as `token list` shows it")

COMMANDS.add("secret", (Section.CLUSTER, 8, "create a secret file"),
             "create the secret file of a cluster: secret new FILE", at_prompt=False)


@COMMANDS.add(
    "secret new", None, "create a secret file with the program openssl; no node is contacted. Copy "
    "the file to each node's machine, and start the nodes with --secret FILE. Whoever can read it "
    "has all rights in the cluster",
    argument("file", metavar="FILE", type=kinds.secret_file, help="must not exist"),
    at_prompt=False, needs_cluster=False, shows_progress=False)
def new_secret(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Write a new secret file."""
    from raftnet.security.generating import create_secret  # slow to load, seldom needed
    create_secret(arguments.file)
    if output.as_json:
        output.document({"file": arguments.file})
    elif output.for_people:
        output.say(f"created {arguments.file}: copy it to each node's machine, and start the nodes "
                   "with --secret FILE")
    return DONE


COMMANDS.add("token", (Section.CLUSTER, 9, "create list url revoke"),
             "manage the tokens with which programs connect to a secured cluster")


@COMMANDS.add(
    "token create", None, "create a token and print its URL, for RAFTNET_URL or -s; needs --secret",
    argument("name", metavar="NEW_NAME", help="up to 63 of a-z, 0-9, _ and -"),
    argument("--role", metavar="ROLE", choices=("read", "write", "admin"), default="write",
             help="read; write, which also changes queues and keys; or admin, which also changes "
             "members, takes backups, and lists and revokes tokens (default: write)"),
    argument("--prefix", metavar="TEXT", default="", help="allow only the queues, keys and locks "
             "whose names begin with this text; not for admin (default: all)"),
    argument("--expires", metavar="TIME", type=kinds.duration,
             help="lifetime, as 12h or 90d (default: never expires)"),
    resume_option())
def create_token(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Create a token and print its URL."""
    _check_secret(client)
    return _print_url(client.create_token(arguments.name, arguments.role, arguments.prefix,
                                          arguments.expires), arguments, output)


@COMMANDS.add("token list", None,
              "print each token's name, role, prefix and expiry (UTC); needs the role admin")
def list_tokens(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print the tokens, including expired ones."""
    tokens = client.tokens()
    if output.as_json:
        output.document([{"name": token.name, "role": token.role.name.lower()}
                         | text_object("prefix", token.prefix)
                         | {"expires_ms": token.expires_ms or None} for token in tokens])
        return DONE
    header = [("NAME", "ROLE", "PREFIX", "EXPIRES")] if output.for_people else []
    output.rows([*header, *((token.name, token.role.name.lower(), describe_name(token.prefix),
                             _expiry(token.expires_ms)) for token in tokens)])
    return DONE


def _expiry(expires_ms: int) -> str:
    if not expires_ms:
        return "never"
    text = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(expires_ms // 1000))
    return f"{text} (expired)" if expires_ms <= 1000 * time.time() else text


@COMMANDS.add("token url", None, "print a token's URL again, made with the first --secret and the "
              "addresses of the current members", _NAME)
def token_url(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print the URL of an existing token."""
    _check_secret(client)
    return _print_url(client.token_url(arguments.name), arguments, output)


def _check_secret(client: Client) -> None:
    if not client.endpoint.secret_key:
        raise RaftnetError("this command needs the cluster's secret file, because tokens are "
                           "derived from it: add --secret FILE")


def _print_url(url: str, arguments: argparse.Namespace, output: Output) -> int:
    if output.as_json:
        output.document({"name": arguments.name, "url": url})
    else:
        output.line(url)
    return DONE


@COMMANDS.add("token revoke", None, "delete a token and end its connections; needs the role admin. "
              "Exit status 3 if no token has the name", _NAME, resume_option())
def revoke_token(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Revoke a token."""
    existed = client.revoke_token(arguments.name)
    if output.as_json:
        output.document({"name": arguments.name, "revoked": existed})
    if not existed:
        output.say(f"no token is named {arguments.name}: `token list` shows the names")
    elif output.for_people:
        output.say(f"revoked the token {arguments.name}")
    return DONE if existed else NOTHING_THERE


@COMMANDS.add(
    "pipe", (Section.SHELL, 3, "netcat with TLS"),
    "copy stdin to a node, and the node's answers to stdout, like nc -N. With a URL or --secret it "
    "first does TLS and authenticates; the reply to that is not printed. It ends when the node "
    "closes the connection. The time limit applies to connecting only",
    argument("address", metavar="ADDRESS", type=kinds.node_address, help="the node, host:port"),
    at_prompt=False, shows_progress=False, stray_word="port")
def pipe(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Copy bytes between the standard streams and a node."""
    from raftnet.cli.lines.piping import Pipe  # seldom needed
    Pipe(client.endpoint.only(arguments.address), clock() + client.timeout_s).run(output)
    return DONE
