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
from raftnet.input.bounded import InputTooLargeError, read_file
from raftnet.input.redaction import hide_tokens
from raftnet.web import certificates
from raftnet.web.http.connection import Connection
from raftnet.web.https import TlsLayer

_CHECK_S = 1.0
_DAY_S = 86_400
_WARN_S = 30 * _DAY_S  # warnings start at most this long before the certificate expires
# They start only in the last fifth of its lifetime, because renewal tools act when a third is left.
_WARN_PART = 5
_DATE = "%Y-%m-%d %H:%M UTC"
_LOG = logging.getLogger(__name__)
_LOG.setLevel(logging.INFO)


class ServedCertificate:
    """The certificate for new connections, from cert.pem and key.pem in `folder`.

    If neither file exists, a self-signed pair is created for `host` and the `allowed` names, and
    `say` is called with a notice. Raises RaftnetError if the files are unusable.

    `_last_read` has the contents of both files, as [certificate, key], at the last check.
    `_last_tried` has them at the last attempt to load them, whether or not that succeeded.
    """

    def __init__(
        self, folder: str, host: str, allowed: Iterable[str], say: Callable[[str], None]
    ) -> None:
        self.asked = asyncio.Event()  # set it to have the files loaded at once
        self._folder = folder
        self._paths = certificates.paths_in(folder)
        before = self._read_files()  # first, so that a change during the load is noticed
        self._context = certificates.load_context(folder, host, allowed, say)
        if any(before):
            self._last_read = before
        else:  # `load_context` has just created the files
            self._last_read = self._read_files()
        self._last_tried = self._last_read
        self._validity = certificates.validity(self._last_tried[0])
        self._warn_at = 0.0  # the earliest Unix time for the next warning

    def wrap(self, connection: Connection) -> TlsLayer:
        """Return the TLS layer of a new connection."""
        return TlsLayer(self._context, connection)

    async def follow(self) -> None:
        """Check the files every _CHECK_S, and at once when a reload is `asked` for by SIGHUP.

        This runs until it is cancelled. Each check runs in a thread, as a network disk may hang.
        """
        while True:
            is_asked = self.asked.is_set()
            self.asked.clear()
            await asyncio.to_thread(self.check, is_asked)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_CHECK_S):
                    await self.asked.wait()

    def check(self, is_asked: bool = False) -> None:
        """Load the files if asked to, or if they have changed, and warn of an expiring certificate.

        Changed files are loaded only if they are the same as at the previous call. That gives their
        writer time to finish both.
        """
        previous = self._last_read
        self._last_read = self._read_files()
        is_stable = self._last_read == previous
        has_changed = self._last_read != self._last_tried
        if is_asked or (is_stable and has_changed):
            self._last_tried = self._last_read
            self._load()
        self._warn_of_expiry()

    def _read_files(self) -> list[bytes]:
        """Return the contents of the certificate and the key; b"" for an unreadable file."""
        contents = [b"", b""]
        for index, path in enumerate(self._paths):
            with contextlib.suppress(OSError, InputTooLargeError):  # a load reports it
                contents[index] = read_file(path, certificates.FILE_LIMIT)
        return contents

    def _load(self) -> None:
        """Serve the certificate in the files. If they are unusable, keep the previous one."""
        try:
            self._context = certificates.read_context(self._folder)
        except RaftnetError as error:
            _LOG.warning("still serving the previous certificate: %s", hide_tokens(str(error)))
            return
        self._validity = certificates.validity(self._last_tried[0])
        self._warn_at = 0.0  # if the new certificate expires soon too, warn at once
        valid_until = ""
        if self._validity:
            _, end = self._validity
            valid_until = f", valid until {end:{_DATE}}"
        _LOG.info("loaded the certificate %r%s", self._paths[0], valid_until)

    def _warn_of_expiry(self) -> None:
        """Log a warning once a day if the certificate expires soon, or has expired."""
        now = time.time()
        if self._validity is None or now < self._warn_at:
            return
        start, end = self._validity
        left_s = end.timestamp() - now
        lifetime_s = (end - start).total_seconds()
        # "Soon" is within 30 days, or within the last fifth of the lifetime if that is shorter.
        if left_s <= min(_WARN_S, lifetime_s / _WARN_PART):
            self._warn_at = now + _DAY_S
            _LOG.warning(
                "the certificate %r %s on %s: replace it and its key. To get a new "
                "self-signed certificate, delete both files, restart the web process, and "
                "give the new cert.pem to the clients",
                self._paths[0],
                "expires" if left_s > 0 else "expired",
                f"{end:{_DATE}}",
            )
