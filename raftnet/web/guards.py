"""Guard: keeps the pages of other sites from using the queue through their reader's browser.

Any page may send a form to any address that its reader can reach, and a name under its own control
may lead to this machine. Browsers say whose page asks, and which name it used. Rule: names are
compared, never ports or schemes, as `docker -p`, `ssh -L` and proxies change those.
"""

from collections.abc import Iterable

from raftnet.input.addresses import is_loopback
from raftnet.web.http.messages import Problem, Request

_KNOWN_MAX = 100
_READING = ("GET", "HEAD", "OPTIONS")
ALLOW = "--allowed-host"


class Guard:
    """`listens_here`: only on loopback, so that any other name is a foreign one. `allowed`: names
    that are not. `is_read_only`: nobody may change anything here."""

    def __init__(self, listens_here: bool, allowed: Iterable[str] = (),
                 is_read_only: bool = False) -> None:
        self._is_read_only = is_read_only
        self._listens_here = listens_here
        self._allowed = {name_of(each) for each in allowed}
        self._known = {""}                  # values of Host that are all right

    def check(self, head: Request) -> None:
        """Raises Problem for what another site may have caused, and for what is not allowed."""
        headers = head.headers
        host = headers.get("host", "")
        if host not in self._known:
            self._check_host(host)
        if "origin" in headers:
            self._check_origin(headers["origin"], name_of(host))
        if headers.get("sec-fetch-site") == "cross-site" and not (
                head.method == "GET" and headers.get("sec-fetch-mode") == "navigate"):
            raise Problem(403, "the page of another site must not ask for this: follow a link, or "
                          "type the address")
        if self._is_read_only and head.method not in _READING:
            raise Problem(403, f"this web process only shows, and refuses {head.method}: start it "
                          "with --no-read-only if everybody who reaches it may change things")

    def _check_host(self, host: str) -> None:
        name = name_of(host)
        if self._listens_here and not (is_loopback(name) or name in self._allowed):
            raise Problem(403, f"{name} is not known as a name of this web process: ask for "
                          f"localhost, or start it with {ALLOW} {name} where a proxy sends that "
                          "name")
        if len(self._known) < _KNOWN_MAX:
            self._known.add(host)

    def _check_origin(self, origin: str, host: str) -> None:
        name = name_of(origin.partition("://")[2])
        if name in self._allowed or is_loopback(name) and (self._listens_here or is_loopback(host)):
            return
        if not name or self._listens_here or name != host:
            raise Problem(403, f"a page of {name or 'unknown origin'} must not ask for this"
                          + (f": start the web process with {ALLOW} {name} if that page is yours"
                             if name else ": open it from a web server, not from a file"))


def name_of(host: str) -> str:
    """Without port and brackets, in the one form that is compared."""
    name, bracket, _ = host.strip().lower().removeprefix("[").partition("]")
    return (name if bracket else name.partition(":")[0]).removesuffix(".")
