"""Guard: keeps the pages of other sites from using the queue through their reader's browser.

Any page may send a form to any address that its reader can reach, and a name under its own control
may lead to this machine. Browsers say whose page asks, and which name it used. Rule: names are
compared, never ports or schemes, as `docker -p`, `ssh -L` and proxies change those.

With tokens the rules are stricter, because a browser adds its login to the requests of any page.
Only the dashboard may use that login. A page of another origin must send a token itself, and may
change something only if its name is allowed.
"""

import re
from collections.abc import Iterable

from raftnet.input.addresses import is_loopback
from raftnet.web.api import cors
from raftnet.web.auth.tokenheader import is_basic
from raftnet.web.http.messages import Problem, Request

_KNOWN_MAX = 100
_READING = ("GET", "HEAD", "OPTIONS")
_ORIGIN = re.compile(
    r"[a-z][a-z0-9+.-]*://(\[[0-9a-f:.]+\]|[\w.-]+)(:[0-9]{1,5})?", re.ASCII | re.IGNORECASE
)
ALLOW = "--allowed-host"


class Guard:
    """`listens_here`: only on loopback, so that any other name is a foreign one. `allowed`: names
    that are not. `is_read_only`: nobody may change anything here. `has_tokens`: callers need a
    token."""

    def __init__(
        self,
        listens_here: bool,
        allowed: Iterable[str] = (),
        is_read_only: bool = False,
        has_tokens: bool = False,
    ) -> None:
        self._has_tokens = has_tokens
        self._is_read_only = is_read_only
        self._listens_here = listens_here
        self._allowed = {name_of(each) for each in allowed}
        self._known = {""}  # values of Host that are all right

    def check(self, head: Request) -> None:
        """Raise Problem if another site may have caused the request, or it is not allowed."""
        self.check_sender(head)
        if head.method not in _READING:
            self.check_writable(head, head.method)

    def check_sender(self, head: Request) -> None:
        """Raise Problem if another site may have caused the request."""
        headers = head.headers
        host = headers.get("host", "")
        if host not in self._known:
            self._check_host(host)
        is_allowed = "origin" in headers and self._check_origin(headers["origin"], name_of(host))
        if not (is_allowed and self._has_tokens and not is_basic(head)):
            self._check_site(head)

    def check_writable(self, head: Request, action: str) -> None:
        """Raise Problem if the process is read-only. `action` is a method or an SQS operation."""
        if self._is_read_only:
            raise Problem(
                403,
                f"this web process is read-only and refuses {action}: restart it "
                "with --no-read-only to let everyone who can reach it make changes",
                cors.headers_for(head),
            )

    def _check_site(self, head: Request) -> None:
        headers = head.headers
        site = headers.get("sec-fetch-site")
        if head.method == "GET" and headers.get("sec-fetch-mode") == "navigate":
            return
        if (
            self._has_tokens
            and _is_of_other_origin(head)
            and (is_basic(head) or head.method not in _READING)
        ):
            raise Problem(
                403,
                "a web page from another origin cannot send this request: the page "
                "must send `Authorization: Bearer TOKEN`, and its host must be allowed "
                f"with {ALLOW}",
                cors.headers_for(head),
            )
        if site == "cross-site":
            raise Problem(
                403,
                "cross-site requests are not allowed: follow a link, or type the "
                "URL into the browser",
                cors.headers_for(head),
            )

    def _check_host(self, host: str) -> None:
        name = name_of(host)
        if self._listens_here and not (is_loopback(name) or name in self._allowed):
            raise Problem(
                403,
                f"the host name {name:.255} is not allowed: use localhost, or start "
                f"the web process with {ALLOW} {name:.255} if a proxy sends that name",
            )
        if len(self._known) < _KNOWN_MAX:
            self._known.add(host)

    def _check_origin(self, origin: str, host: str) -> bool:
        """Return whether the origin's name is an allowed one. Raises Problem if it is foreign."""
        match = _ORIGIN.fullmatch(origin)
        if match is None:  # "null" too, which browsers send for files and sandboxed frames
            raise Problem(
                403,
                f"Origin must be SCHEME://HOST[:PORT], not {origin[:80]!a}: load "
                "the page from a web server, not from a file",
            )
        name = name_of(match[1])
        if name in self._allowed or is_loopback(name) and (self._listens_here or is_loopback(host)):
            return name in self._allowed
        if not name or self._listens_here or name != host:
            raise Problem(
                403,
                f"requests from web pages on {name:.255} are not allowed: if the "
                "page is yours and on the same site, start the web process with "
                f"{ALLOW} {name:.255}",
            )
        return False


def _is_of_other_origin(head: Request) -> bool:
    headers = head.headers
    if "sec-fetch-site" in headers:
        return headers["sec-fetch-site"] != "same-origin"
    # Browsers omit that header over plain HTTP, except to localhost.
    return "origin" in headers and (
        headers["origin"].partition("://")[2].lower() != headers.get("host", "").lower()
    )


def name_of(host: str) -> str:
    """Without port and brackets, in the one form that is compared."""
    name, bracket, _ = host.strip().lower().removeprefix("[").partition("]")
    return (name if bracket else name.partition(":")[0]).removesuffix(".")
