"""The secret file: a key, its self-signed certificate, and the bytes from which tokens derive."""

import base64
import binascii
import contextlib
import hashlib
import hmac
import os
import re
import stat
from collections.abc import Iterator
from dataclasses import dataclass, field
from tempfile import mkstemp

from raftnet.errors import MalformedError, os_error_text
from raftnet.security.credentials import ROOT_ID, ROOT_NAME, Credential, read_token

SECRET_LABEL, SECRET_BYTES = "RAFTNET SECRET", 32
_FILE_BYTES_MAX = 64 * 1024
DESCRIPTORS = "/dev/fd/", "/dev/stdin", "/proc/self/"  # child processes have other ones
_piped: dict[object, bytes] = {}  # by device and inode: a pipe can be read only once


@dataclass(frozen=True)
class Secret:
    """The contents of a secret file. OpenSSL reads the private key from `plain_file`."""

    path: str
    pin: str
    key: bytes = field(repr=False)
    warning: str = ""  # a line about the file's permissions, if all users may read it
    pem: bytes = field(default=b"", repr=False)  # empty if the file itself has just these bytes

    @contextlib.contextmanager
    def plain_file(self) -> Iterator[str]:
        """Provide a path that OpenSSL and child processes can read: that of the file, or of a
        private copy. On Linux the copy is only in memory. Raises OSError."""
        if not self.pem:
            yield self.path
        elif hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd"):
            with open(os.memfd_create("secret"), "wb") as copy:
                os.fchmod(copy.fileno(), 0o600)
                os.write(copy.fileno(), self.pem)
                yield f"{os.path.realpath('/proc/self')}/fd/{copy.fileno()}"
        else:
            descriptor, path = mkstemp()  # Windows cannot open a NamedTemporaryFile again
            try:
                with open(descriptor, "wb") as copy:
                    copy.write(self.pem)
                yield path
            finally:
                os.remove(path)

    def credential(self, name: str = ROOT_NAME, token_id: int = ROOT_ID) -> Credential:
        """Return the credential of the token with this name and id; by default, that of root."""
        label = f"{name}.{token_id:016x}"
        mac = hmac.digest(self.key, f"token {label}".encode(), "sha256").hex()[:32]
        return Credential(self.pin, label + mac)

    def verify(self, token: str) -> tuple[str, int] | None:
        """Return the name and id of a token that derives from this secret, else None."""
        try:
            name, token_id = read_token(token)
        except MalformedError:
            return None
        is_genuine = hmac.compare_digest(token, self.credential(name, token_id).token)
        return (name, token_id) if is_genuine else None


def pin_of(certificate: bytes) -> str:
    """Return the pin of a certificate in DER form."""
    return hashlib.sha256(certificate).hexdigest()[:32]


def read_secret(path: str | os.PathLike[str]) -> Secret:
    """Read a secret file. Raises MalformedError if it is missing or damaged."""
    path = os.fspath(path)
    try:
        status = os.stat(path)
        pipe = (status.st_dev, status.st_ino) if stat.S_ISFIFO(status.st_mode) else None
        if (data := _piped.get(pipe)) is None:
            with open(path, "rb") as file:
                data = file.read(_FILE_BYTES_MAX)
    except (OSError, ValueError) as error:
        why = os_error_text(error) if isinstance(error, OSError) else error
        raise MalformedError(
            f"cannot read the secret file {path!r}: {why}; pass the path of the "
            "file created by `raftnet secret new`"
        ) from error
    text = data if b"-----BEGIN" in data else data.translate(None, b"\0\xfe\xff")  # from UTF-16
    pem = b"\n".join([*text.splitlines(), b""])
    _, certificate, key = (
        _read_block(path, pem, label) for label in ("EC PRIVATE KEY", "CERTIFICATE", SECRET_LABEL)
    )
    if len(key) != SECRET_BYTES:
        raise damaged(path, f"its {SECRET_LABEL} has {len(key)} bytes, not {SECRET_BYTES}")
    if pipe:
        _piped[pipe] = data
    is_public = os.name == "posix" and status.st_mode & stat.S_IROTH
    return Secret(
        os.path.abspath(path),
        pin_of(certificate),
        key,
        f"all users can read the secret file {path!r}: restrict it with chmod 600"
        if is_public
        else "",
        pem if pem != data or pipe or path.startswith(DESCRIPTORS) else b"",
    )


def damaged(path: str, reason: str) -> MalformedError:
    """Return the error for a secret file that cannot be used."""
    return MalformedError(
        f"{path!r} is not a complete secret file ({reason}): copy it again from "
        "another node, or from the machine where you ran `raftnet secret new`"
    )


def _read_block(path: str, data: bytes, label: str) -> bytes:
    match = re.search(f"-----BEGIN {label}-----([^-]+)-----END {label}-----".encode(), data)
    if match is None:
        raise damaged(path, f"it has no {label}")
    try:
        return base64.b64decode(b"".join(match[1].split()), validate=True)
    except binascii.Error as error:
        raise damaged(path, f"its {label} is damaged") from error
