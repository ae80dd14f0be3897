"""The secret file: a key, its self-signed certificate, and the bytes from which tokens derive."""

import base64
import binascii
import hashlib
import hmac
import os
import re
import stat
from dataclasses import dataclass, field

from raftnet.errors import MalformedError, os_error_text
from raftnet.security.credentials import ROOT_ID, ROOT_NAME, Credential, read_token

SECRET_LABEL, SECRET_BYTES = "RAFTNET SECRET", 32
_FILE_BYTES_MAX = 64 * 1024


@dataclass(frozen=True)
class Secret:
    """The contents of a secret file. The private key stays in the file, where OpenSSL reads it."""

    path: str
    pin: str
    key: bytes = field(repr=False)
    warning: str = ""       # a line about the file's permissions, if all users may read it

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
        with open(path, "rb") as file:
            mode, data = os.fstat(file.fileno()).st_mode, file.read(_FILE_BYTES_MAX)
    except (OSError, ValueError) as error:
        why = os_error_text(error) if isinstance(error, OSError) else error
        raise MalformedError(f"cannot read the secret file {path!r}: {why}; pass the path of the "
                             "file created by `raftnet secret new`") from error
    _read_block(path, data, "EC PRIVATE KEY")
    pin = pin_of(_read_block(path, data, "CERTIFICATE"))
    key = _read_block(path, data, SECRET_LABEL)
    if len(key) != SECRET_BYTES:
        raise damaged(path, f"its {SECRET_LABEL} has {len(key)} bytes, not {SECRET_BYTES}")
    is_public = os.name == "posix" and mode & stat.S_IROTH
    return Secret(os.path.abspath(path), pin, key, f"all users can read the secret file {path!r}: "
                  "restrict it with chmod 600" if is_public else "")


def damaged(path: str, reason: str) -> MalformedError:
    """Return the error for a secret file that cannot be used."""
    return MalformedError(f"{path!r} is not a complete secret file ({reason}): copy it again from "
                          "another node, or from the machine where you ran `raftnet secret new`")


def _read_block(path: str, data: bytes, label: str) -> bytes:
    match = re.search(f"-----BEGIN {label}-----([^-]+)-----END {label}-----".encode(), data)
    if match is None:
        raise damaged(path, f"it has no {label}")
    try:
        return base64.b64decode(b"".join(match[1].split()), validate=True)
    except binascii.Error as error:
        raise damaged(path, f"its {label} is damaged") from error
