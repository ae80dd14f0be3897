"""What is written of a Response, before its body.

Rules: a header that would end early, as by a name with a line end in it, is refused: whoever chose
that name could write the rest of the answer.
"""

import time
from http import HTTPStatus

from raftnet.web.http.messages import Response

_DAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")
_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_WITHOUT_BODY = {204, 304}


def http_date(seconds: float) -> str:
    """As RFC 9110 has it, whatever the language of this process."""
    now = time.gmtime(seconds)
    return (
        f"{_DAYS[now.tm_wday]}, {now.tm_mday:02} {_MONTHS[now.tm_mon - 1]} {now.tm_year} "
        f"{now.tm_hour:02}:{now.tm_min:02}:{now.tm_sec:02} GMT"
    )


class Heads:
    """Makes the heads of answers. `set_time` is called every second."""

    def __init__(self) -> None:
        self._date = ""
        self._begins: dict[int, str] = {}  # by status: what all answers have in common

    def set_time(self, seconds: float) -> None:
        """So that the Date of the next answers is right."""
        self._date = http_date(seconds)
        self._begins.clear()

    def head(self, response: Response, length: int | None, ends: str) -> bytes:
        """`length`: of the body; None where that is not known before. `ends`: what else is said, as
        whole lines. Raises ValueError for what can't be a header."""
        status = response.status
        begin = self._begins.get(status)
        if begin is None:
            begin = self._begins[status] = (
                f"HTTP/1.1 {int(status)} {HTTPStatus(status).phrase}\r\nDate: {self._date}\r\n"
            )
        headers = response.headers
        lines = "".join([f"{name}: {value}\r\n" for name, value in headers.items()])
        if not lines.count("\n") == lines.count("\r") == len(headers):
            raise ValueError(f"a response header contains a line break: {headers}")
        if length is not None and status not in _WITHOUT_BODY:
            ends = f"Content-Length: {length}\r\n{ends}"
        return f"{begin}{lines}{ends}\r\n".encode("latin-1")


def has_body(response: Response) -> bool:
    """Whether anything may follow the head."""
    return response.status not in _WITHOUT_BODY
