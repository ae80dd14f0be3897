"""Guard: keeps web pages of other sites from using the queue through their visitor's browser.

Any page may send a form to any address that its visitor can reach, and a host name under the page's
control may resolve to this machine (DNS rebinding). Browsers say which page sends a request
(Origin, Sec-Fetch-Site), and which host name it used (Host). A host is accepted by its name alone,
because `docker -p`, `ssh -L` and proxies change ports and schemes.

A request's `head` is its request line and headers. A *Problem* is a raised error response.

With tokens the rules are stricter, because a browser adds its login (Basic authentication) to the
requests of any page. Only the dashboard may use that login. A page of another origin must send a
token itself, and may change something only if its host name is allowed.
"""

import re
from collections.abc import Iterable

from raftnet.input.addresses import is_loopback
from raftnet.web.api import cors
from raftnet.web.auth.tokenheader import is_basic
from raftnet.web.http.messages import Problem, Request

_CACHED_HOSTS_MAX = 100
_READ_METHODS = ("GET", "HEAD", "OPTIONS")
_ORIGIN = re.compile(
    r"[a-z][a-z0-9+.-]*://(\[[0-9a-f:.]+\]|[\w.-]+)(:[0-9]{1,5})?", re.ASCII | re.IGNORECASE
)
ALLOW = "--allowed-host"


class Guard:
    """Checks each request's sender before the request is routed.

    - `listens_here`, stored as `_is_loopback_only`: the process listens only on loopback. A host
      name that is not a loopback name is then *foreign*, which means that it is refused.
    - `allowed`: host names that never count as foreign (`--allowed-host`).
    - `is_read_only`: requests that change data are refused.
    - `has_tokens`: callers need a token.
    """

    def __init__(
        self,
        listens_here: bool,
        allowed: Iterable[str] = (),
        is_read_only: bool = False,
        has_tokens: bool = False,
    ) -> None:
        self._has_tokens = has_tokens
        self._is_read_only = is_read_only
        self._is_loopback_only = listens_here
        self._allowed_names = {name_of(host) for host in allowed}
        # The Host headers that have passed the check. "" is a request without that header, which
        # cannot come from a browser.
        self._checked_hosts_cache = {""}

    def check(self, head: Request) -> None:
        """Raise Problem if another site may have caused the request, or if the request writes and
        the process is read-only."""
        self.check_sender(head)
        if head.method not in _READ_METHODS:
            self.check_writable(head, head.method)

    def check_sender(self, head: Request) -> None:
        """Raise Problem if another site may have caused the request."""
        headers = head.headers
        host = headers.get("host", "")
        if host not in self._checked_hosts_cache:
            self._check_host(host)
        if "origin" in headers:
            page_host = self._check_origin(headers["origin"], name_of(host))
            # Skip the cross-site check for a page on an `--allowed-host`, unless it uses the
            # browser's Basic login. It must send its own token, so it cannot misuse the visitor's.
            if page_host in self._allowed_names and self._has_tokens and not is_basic(head):
                return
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
        """Raise Problem if the request comes from a page of another site.

        With tokens, also refuse a page of the same site but another origin (such as another port),
        if it writes or uses the browser's Basic login. A page on an `--allowed-host` that sends a
        Bearer token is exempt: `check_sender` does not call this method for it.
        """
        headers = head.headers
        site = headers.get("sec-fetch-site")
        if head.method == "GET" and headers.get("sec-fetch-mode") == "navigate":
            return  # the user has followed a link or typed the URL
        if (
            self._has_tokens
            and _is_of_other_origin(head)
            and (is_basic(head) or head.method not in _READ_METHODS)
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
        """Raise Problem if the Host header has a foreign name. Otherwise cache the header."""
        name = name_of(host)
        if self._is_loopback_only and not (is_loopback(name) or name in self._allowed_names):
            raise Problem(
                403,
                f"the host name {name:.255} is not allowed: use localhost, or start "
                f"the web process with {ALLOW} {name:.255} if a proxy sends that name",
            )
        if len(self._checked_hosts_cache) < _CACHED_HOSTS_MAX:
            self._checked_hosts_cache.add(host)

    def _check_origin(self, origin: str, host: str) -> str:
        """Check the Origin header, and return the host name of the page that sent the request.

        `host` is the name in the request's Host header. Raises Problem unless the page is on an
        `--allowed-host`, on a loopback name like this server, or on `host` itself. The last case
        applies only if the process also listens on other addresses than loopback.
        """
        match = _ORIGIN.fullmatch(origin)
        if match is None:  # "null" too, which browsers send for files and sandboxed frames
            raise Problem(
                403,
                f"Origin must be SCHEME://HOST[:PORT], not {origin[:80]!a}: load "
                "the page from a web server, not from a file",
            )
        name = name_of(match[1])
        if name in self._allowed_names:
            return name
        if is_loopback(name) and (self._is_loopback_only or is_loopback(host)):
            return name  # a page on this machine is not foreign
        # A process that listens only on loopback accepts no other page. Any other process accepts a
        # page on the host that the request was sent to.
        if not name or self._is_loopback_only or name != host:
            raise Problem(
                403,
                f"requests from web pages on {name:.255} are not allowed: if the "
                "page is yours and on the same site, start the web process with "
                f"{ALLOW} {name:.255}",
            )
        return name


def _is_of_other_origin(head: Request) -> bool:
    """Return whether a browser sends the request for a page of another origin."""
    headers = head.headers
    if "sec-fetch-site" in headers:
        return headers["sec-fetch-site"] != "same-origin"
    # Browsers omit Sec-Fetch-Site over plain HTTP, except to localhost. So compare Origin and Host,
    # including their ports: a page on another port has another origin.
    if "origin" not in headers:
        return False
    _, _, origin_host = headers["origin"].partition("://")
    return origin_host.lower() != headers.get("host", "").lower()


def name_of(host: str) -> str:
    """Return a host's name for comparisons: in lower case, without port, brackets and final dot."""
    name, bracket, _ = host.strip().lower().removeprefix("[").partition("]")
    if not bracket:  # only an IPv6 address has brackets, and its colons must stay
        name, _, _ = name.partition(":")
    return name.removesuffix(".")
