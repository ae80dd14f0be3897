"""The page's files, which are in static/."""

import gzip
import hashlib
import os
import re
from functools import cache
from typing import NamedTuple

from raftnet.web.http.messages import Problem, Request, Response

FOLDER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "static")
INDEX = "index.html"
_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
# Nothing but these files is executed, shown or asked, and no text becomes markup.
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; worker-src 'self'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types raftnet"
)
_ACCEPTS_GZIP = re.compile(r"(^|[ ,])gzip *(,|$|; *q=(1|0\.0*[1-9]))")


class _File(NamedTuple):
    kind: str
    body: bytes
    compressed: bytes
    tag: str


@cache
def _files() -> dict[str, _File]:
    """All of them, by name: read once, so that they fit each other after an update."""
    found = {}
    for name in sorted(os.listdir(FOLDER)):
        kind = _TYPES.get(os.path.splitext(name)[1])
        if kind is not None:
            with open(os.path.join(FOLDER, name), "rb") as file:
                body = file.read()
            found[name] = _File(
                kind,
                body,
                gzip.compress(body, mtime=0),
                f'"{hashlib.sha256(body).hexdigest()[:16]}"',
            )
    return found


@cache
def version() -> str:
    """Another one, whenever any of the files is another."""
    tags = "".join(file.tag for file in _files().values())
    return hashlib.sha256(tags.encode()).hexdigest()[:16]


def serve(name: str, request: Request) -> Response:
    """Raises Problem."""
    file = _files().get(name)
    if file is None:
        raise Problem(404, f"the dashboard has no file {name!r}")
    headers = {
        "Content-Type": file.kind,
        "ETag": f"W/{file.tag}",
        "Cache-Control": "no-cache",
        "Vary": "Origin, Accept-Encoding",
        "Content-Security-Policy": POLICY,
        "Referrer-Policy": "no-referrer",
    }
    if file.tag in request.headers.get("if-none-match", ""):
        return Response(304, b"", headers)
    if _ACCEPTS_GZIP.search(request.headers.get("accept-encoding", "")):
        return Response(200, file.compressed, headers | {"Content-Encoding": "gzip"})
    return Response(200, file.body, headers)
