"""Makes keys and certificates with the program `openssl`, and writes a new secret file.

A *secret file* has three PEM blocks: a TLS key, its certificate, and the random bytes from which
the cluster's access tokens are derived.
"""

import base64
import contextlib
import os
import subprocess
import tempfile

from raftnet.errors import RaftnetError, os_error_text
from raftnet.security.secret import SECRET_BYTES, SECRET_LABEL, read_secret
from raftnet.security.tls import Certificates, Tls

_CENTURY_DAYS = 36_500  # a pin ignores the dates, but a certificate must have some
_OPENSSL_S_MAX = 60
_CONFIG = """\
[req]
prompt = no
distinguished_name = name
x509_extensions = extensions
[name]
CN = raftnet
[extensions]
subjectKeyIdentifier = hash
"""


def make_key_pair(extensions: str = "", days: int = _CENTURY_DAYS) -> tuple[bytes, bytes]:
    """Return a P-256 key and its self-signed certificate, both as PEM.

    `extensions` are further X.509 extensions, as lines in OpenSSL's configuration syntax. Raises
    RaftnetError or OSError.
    """
    # The key is made first, and then the certificate. `req -newkey ec` could make both, but is
    # reported to make unusable keys on macOS.
    with tempfile.TemporaryDirectory() as folder:
        key = _openssl(folder, "ecparam", "-name", "prime256v1", "-genkey", "-noout")
        write_private(os.path.join(folder, "key"), key)
        write_private(os.path.join(folder, "config"), (_CONFIG + extensions).encode())
        return key, _openssl(
            folder,
            "req",
            "-new",
            "-x509",
            "-sha256",
            "-key",
            "key",
            "-config",
            "config",
            "-days",
            str(days),
        )


def _openssl(folder: str, *arguments: str) -> bytes:
    """Run `openssl` in the folder, and return its output. Raise RaftnetError if it fails."""
    try:
        process = subprocess.run(
            ["openssl", *arguments],
            cwd=folder,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_OPENSSL_S_MAX,
            check=False,
        )
    except FileNotFoundError as error:
        raise RaftnetError(
            "creating a certificate requires the program `openssl`: install it, or "
            "create the file on another machine"
        ) from error
    except subprocess.TimeoutExpired as error:
        raise RaftnetError(
            f"`openssl {arguments[0]}` timed out: check your openssl installation"
        ) from error
    if process.returncode or not process.stdout:
        stderr = process.stderr.decode(errors="replace")
        reason = " ".join(stderr.split())[:200]  # on one line
        raise RaftnetError(
            f"`openssl {arguments[0]}` failed ({reason}): install a current openssl, "
            "or create the file on another machine"
        )
    return process.stdout.replace(b"\r\n", b"\n")  # on Windows, openssl writes CRLF


def write_private(path: str, data: bytes) -> None:
    """Write a new file that only its owner can read. Raises OSError, and then leaves no file."""
    file = open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600))  # noqa: SIM115
    try:
        with file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
    except BaseException:
        with contextlib.suppress(OSError):
            os.remove(path)
        raise


def create_secret(path: str) -> None:
    """Write a new secret file. Raises RaftnetError, also if the file exists."""
    try:
        secret_block = (
            f"-----BEGIN {SECRET_LABEL}-----\n"
            f"{base64.b64encode(os.urandom(SECRET_BYTES)).decode()}\n"
            f"-----END {SECRET_LABEL}-----\n"
        )
        key, certificate = make_key_pair()
        data = key + certificate + secret_block.encode()
        _try_handshake(data)
        write_private(path, data)
    except FileExistsError as error:
        raise RaftnetError(
            f"{path!r} already exists, and a secret file is never overwritten: choose another name"
        ) from error
    except OSError as error:
        raise RaftnetError(
            f"cannot write the secret file {path!r}: {os_error_text(error)}; check "
            "the directory and its free space"
        ) from error


def _try_handshake(data: bytes) -> None:
    """Test the contents of a new secret file with a TLS handshake in memory.

    Raise RaftnetError if Python's OpenSSL cannot use the key that the program `openssl` made.
    """
    with tempfile.TemporaryDirectory() as folder:
        path = os.path.join(folder, "secret")
        write_private(path, data)
        try:
            secret = read_secret(path)
            server = Certificates([secret]).accept()
            client = Tls.client([secret.credential()])
            client_hello = client.handshake()
            server_reply = server.handshake(client_hello)
            client_finished = client.handshake(server_reply)
            server.handshake(client_finished)
        except RaftnetError as error:
            raise RaftnetError(
                "the installed `openssl` creates keys that Python cannot use: "
                "install a current version, or create the file on another "
                "machine"
            ) from error
