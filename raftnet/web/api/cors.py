"""CORS, so that a page on another port can read the answers to its requests.

The Guard (auth/crosssite.py) decides which pages may send requests, before they get here.

Before most requests of another origin, a browser asks for permission with an OPTIONS request, the
*preflight*. But it sends a plain POST without asking, and then hides the response from the page if
the CORS headers are missing. So every response to an admitted page has them, errors included.
"""

from raftnet.web.http.messages import Problem, Request, Response

_EXPOSED = "Receipt, Message-Id, Group, ETag, Applied-Index, Retry-After, Allow, Link, Progress"
_METHOD = "access-control-request-method"
_HEADERS = "access-control-request-headers"
_PREFLIGHT_S = 600  # how long a browser may cache the response to a preflight


def headers_for(request: Request) -> dict[str, str]:
    """Return the CORS headers for any response to this request; none if it has no Origin. The Guard
    must have admitted that origin."""
    origin = request.headers.get("origin")
    if origin is None:
        return {}
    return {
        "Access-Control-Allow-Origin": origin,
        "Access-Control-Allow-Credentials": "true",
        "Access-Control-Expose-Headers": _EXPOSED,
        "Vary": "Origin",
    }


def is_preflight(request: Request) -> bool:
    """Return whether a browser asks for permission to send a request."""
    return (
        request.method == "OPTIONS" and "origin" in request.headers and _METHOD in request.headers
    )


async def preflight(request: Request) -> Response:
    """Answer a preflight by permitting any method, headers and path. A wrong request then gets an
    error that the page can read."""
    return Response(
        204,
        headers={
            "Access-Control-Allow-Methods": request.headers[_METHOD],
            "Access-Control-Allow-Headers": request.headers.get(_HEADERS, ""),
            "Access-Control-Max-Age": str(_PREFLIGHT_S),
        },
    )


def check_readable(request: Request) -> None:
    """Raise Problem if the browser will hide the response from the page, whatever its headers say.

    That happens if a page of another origin uses the fetch mode "no-cors". Call this before
    dequeuing messages, because they would be lost.
    """
    headers = request.headers
    # "same-site" means another origin of this site. The Guard deals with "cross-site".
    if headers.get("sec-fetch-mode") == "no-cors" and headers.get("sec-fetch-site") == "same-site":
        raise Problem(
            403,
            'the browser hides the response to a request with mode "no-cors", so '
            "the messages would be lost: remove that option",
        )
