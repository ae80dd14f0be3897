"""ServedCertificate: follows the files of `--https DIR`, and warns before the certificate expires.

The files are compared by their contents, so it does not matter how they are replaced. Open
connections keep their certificate.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Iterable

from raftnet.errors import RaftnetError
from raftnet.input.redaction import hide_tokens
from raftnet.web import certificates
from raftnet.web.http.connection import Connection
from raftnet.web.https import TlsLayer

_LOOK_S = 1.0
_DAY_S = 86_400
_WARN_S = 30 * _DAY_S  # before the end, but at most this part of the certificate's lifetime:
_WARN_PART = 5  # renewal tools act when a third is left
_DATE = "%Y-%m-%d %H:%M UTC"
_LOG = logging.getLogger(__name__)
_LOG.setLevel(logging.INFO)


class ServedCertificate:
    """The certificate for new connections. Arguments and errors are those of `load_context`."""

    def __init__(
        self, folder: str, host: str, allowed: Iterable[str], say: Callable[[str], None]
    ) -> None:
        self.asked = asyncio.Event()  # set it to have the files loaded at once
        self._folder = folder
        self._paths = certificates.paths_in(folder)
        before = self._read()  # first, so that a change during the load is noticed
        self._context = certificates.load_context(folder, host, allowed, say)
        self._seen = self._tried = before if any(before) else self._read()
        self._validity = certificates.validity(self._tried[0])
        self._warn_at = 0.0

    def wrap(self, connection: Connection) -> TlsLayer:
        """Return the TLS layer of a new connection."""
        return TlsLayer(self._context, connection)

    async def follow(self) -> None:
        """Check the files until cancelled. A thread does that, because a network disk may hang."""
        while True:
            is_asked = self.asked.is_set()
            self.asked.clear()
            await asyncio.to_thread(self.check, is_asked)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_LOOK_S):
                    await self.asked.wait()

    def check(self, is_asked: bool = False) -> None:
        """Load the files if asked to, or if they are new and the same as at the previous call. That
        gives their writer time to finish both."""
        previous, self._seen = self._seen, self._read()
        if is_asked or previous == self._seen != self._tried:
            self._tried = self._seen
            self._load()
        self._warn_of_end()

    def _read(self) -> list[bytes]:
        contents = [b"", b""]
        for place, path in enumerate(self._paths):
            with contextlib.suppress(OSError):  # a load reports it
                contents[place] = certificates.read_file(path)
        return contents

    def _load(self) -> None:
        try:
            self._context = certificates.read_context(self._folder)
        except RaftnetError as error:
            _LOG.warning("still serving the previous certificate: %s", hide_tokens(str(error)))
            return
        self._validity, self._warn_at = certificates.validity(self._tried[0]), 0.0
        _LOG.info(
            "loaded the certificate %r%s",
            self._paths[0],
            f", valid until {self._validity[1]:{_DATE}}" if self._validity else "",
        )

    def _warn_of_end(self) -> None:
        now = time.time()
        if self._validity is None or now < self._warn_at:
            return
        start, end = self._validity
        left_s = end.timestamp() - now
        if left_s <= min(_WARN_S, (end - start).total_seconds() / _WARN_PART):
            self._warn_at = now + _DAY_S
            _LOG.warning(
                "the certificate %r %s on %s: replace it and its key. To get a new "
                "self-signed certificate, delete both files, restart the web process, and "
                "give the new cert.pem to the clients",
                self._paths[0],
                "expires" if left_s > 0 else "expired",
                f"{end:{_DATE}}",
            )
