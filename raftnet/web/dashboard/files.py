"""Serves the dashboard's files, which are in static/."""

import gzip
import hashlib
import os
import re
from functools import cache
from typing import NamedTuple

from raftnet.web.http.messages import Problem, Request, Response

FOLDER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "static")
INDEX = "index.html"
_PRELOADS_PLACE = b"<!-- modules -->\n"  # in INDEX
_WORKER = "worker.js"  # the only module that the page itself does not import
_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
# The browser may run, show and request only what this server serves, and no text becomes markup.
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; worker-src 'self'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types raftnet"
)
# These parts of lines are a sixth of the download. Without them, each line keeps its number.
_INDENT_AND_COMMENT = re.compile(rb"^ *(//.*)?", re.MULTILINE)
_ACCEPTS_GZIP = re.compile(r"(^|[ ,])gzip *(,|$|; *q=(1|0\.0*[1-9]))")


class _File(NamedTuple):
    content_type: str
    body: bytes
    compressed: bytes
    tag: str  # the ETag


def _preloads(names: list[str]) -> bytes:
    """Return the links with which a browser requests all modules at once, and not import by
    import."""
    modules = [name for name in names if name.endswith(".js") and name != _WORKER]
    return "".join(f'<link rel="modulepreload" href="page/{name}">\n' for name in modules).encode()


@cache
def _files() -> dict[str, _File]:
    """Return all files by name. They are read only once, so that they still match each other after
    an update has replaced them on disk."""
    files = {}
    names = sorted(os.listdir(FOLDER))
    for name in names:
        content_type = _TYPES.get(os.path.splitext(name)[1])
        if content_type is not None:
            with open(os.path.join(FOLDER, name), "rb") as file:
                body = _INDENT_AND_COMMENT.sub(b"", file.read())
            if name == INDEX:
                body = body.replace(_PRELOADS_PLACE, _preloads(names))
            compressed = gzip.compress(body, mtime=0)
            tag = f'"{hashlib.sha256(body).hexdigest()[:16]}"'
            files[name] = _File(content_type, body, compressed, tag)
    return files


@cache
def version() -> str:
    """Return a hash that changes whenever any of the files does."""
    tags = "".join(file.tag for file in _files().values())
    return hashlib.sha256(tags.encode()).hexdigest()[:16]


def serve(name: str, request: Request) -> Response:
    """Return the response to a request for a file. Raises Problem if there is no such file."""
    file = _files().get(name)
    if file is None:
        raise Problem(404, f"the dashboard has no file {name!r}")
    headers = {
        "Content-Type": file.content_type,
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
