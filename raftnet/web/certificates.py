"""The certificate of `--https DIR`: the user's cert.pem and key.pem, or a new self-signed pair."""

import base64
import contextlib
import ipaddress
import os
import re
import socket
import ssl
import sys
from collections.abc import Callable, Iterable
from datetime import UTC, datetime

from raftnet.errors import RaftnetError, os_error_text
from raftnet.security.generating import make_key_pair, write_private
from raftnet.security.tls import server_context
from raftnet.termination import cleanup_before_termination
from raftnet.web.auth.crosssite import ALLOW, name_of

_FILE_BYTES_MAX = 1024 * 1024
_NAME = re.compile(r"[a-z0-9_-]+(\.[a-z0-9_-]+)*")
_EVERY_ADDRESS = ("0.0.0.0", "::")
_SIOCGIFADDR = 0x8915  # Linux: the IPv4 address of an interface
# Not an authority: a client that trusts this certificate trusts no other because of it.
_EXTENSIONS = "basicConstraints = critical, CA:FALSE\nextendedKeyUsage = serverAuth\n"
_ANEW = "or delete both files and restart to get a new self-signed certificate"
_DAYS = 820  # macOS and iOS refuse a certificate that is valid for more than 825


def paths_in(folder: str) -> tuple[str, str]:
    """Return the paths of the certificate and the key."""
    return os.path.join(folder, "cert.pem"), os.path.join(folder, "key.pem")


def load_context(
    folder: str, host: str, allowed: Iterable[str], say: Callable[[str], None]
) -> ssl.SSLContext:
    """Return the TLS context for the files in the folder. If neither exists, make them for the
    listening `host` and the `allowed` names, and `say` so. Raises RaftnetError."""
    certificate, key = paths_in(folder)
    if not os.path.lexists(certificate) and not os.path.lexists(key):
        names = _names(host, allowed)
        with cleanup_before_termination():
            _create(certificate, key, names)
        say(
            f"created a self-signed certificate for {', '.join(names)}: clients need "
            f"{certificate}, for example with curl --cacert"
        )
    return read_context(folder)


def read_context(folder: str) -> ssl.SSLContext:
    """Return the TLS context for the files in the folder. Raises RaftnetError."""
    certificate, key = paths_in(folder)
    _check_pem(certificate, "CERTIFICATE")
    if b"ENCRYPTED" in _check_pem(key, "PRIVATE KEY"):
        raise RaftnetError(
            f"{key!r} is encrypted, and passphrases are not supported: decrypt it "
            "with `openssl pkey`"
        )
    try:
        return server_context(certificate, key)
    except OSError as error:
        reason = getattr(error, "reason", None)
        if reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
            raise RaftnetError(
                f"{key!r} is not the key of the first certificate in "
                f"{certificate!r}: use a matching pair, with the server's own "
                "certificate before its chain"
            ) from error
        said = (reason or "damaged PEM").lower().replace("_", " ")
        raise RaftnetError(
            f"OpenSSL rejects {certificate!r} or {key!r} ({said}): replace them, {_ANEW}"
        ) from error


def validity(pem: bytes) -> tuple[datetime, datetime] | None:
    """Return the start and the end of the first certificate, or None if they are unreadable. The
    module ssl gives the dates only of a peer's certificate."""
    block = re.search(rb"CERTIFICATE-----([^-]+)-----END", pem)
    try:
        whole, _ = _take_der(base64.b64decode(block[1] if block else b""))
        fields, _ = _take_der(whole)
        for _ in range(4 if fields[0] == 0xA0 else 3):  # [version], serial, algorithm, issuer
            _, fields = _take_der(fields)
        start, rest = _take_der(_take_der(fields)[0])
        return _der_time(start), _der_time(_take_der(rest)[0])
    except (IndexError, ValueError):
        return None


def _take_der(data: bytes) -> tuple[bytes, bytes]:
    """Return the contents of the first element, and the bytes after it."""
    start, size = 2, data[1]
    if size > 0x80:
        start += size - 0x80
        size = int.from_bytes(data[2:start])
    return data[start : start + size], data[start + size :]


def _der_time(text: bytes) -> datetime:
    if len(text) == len("YYMMDDHHMMSSZ"):
        text = (b"20" if text < b"50" else b"19") + text
    return datetime.strptime(text.decode(), "%Y%m%d%H%M%SZ").replace(tzinfo=UTC)


def read_file(path: str) -> bytes:
    """Return the contents of a certificate or key file. Raises OSError."""
    with open(path, "rb") as file:
        return file.read(_FILE_BYTES_MAX)


def _check_pem(path: str, label: str) -> bytes:
    """Return the file's contents. Raises RaftnetError unless it has a complete block."""
    try:
        data = read_file(path)
    except OSError as error:
        raise RaftnetError(
            f"cannot read {path!r}: {os_error_text(error)}; --https needs both "
            f"cert.pem and key.pem: provide the file, {_ANEW}"
        ) from error
    marks = re.findall(f"-----(BEGIN|END) [A-Z ]{{0,20}}{label}-----".encode(), data)
    if marks[-1:] != [b"END"]:
        raise RaftnetError(
            f"{path!r} contains no complete {label} in PEM format: copy it again, "
            f"convert it with openssl, {_ANEW}"
        )
    return data


def _create(certificate: str, key: str, names: list[str]) -> None:
    folder = os.path.dirname(key)
    listed = ", ".join(f"{'IP' if _is_address(name) else 'DNS'}:{name}" for name in names)
    try:
        key_pem, certificate_pem = make_key_pair(f"{_EXTENSIONS}subjectAltName = {listed}\n", _DAYS)
        os.makedirs(folder, exist_ok=True)
        write_private(key, key_pem)
        try:
            write_private(certificate, certificate_pem)
        except BaseException:
            os.remove(key)
            raise
        os.chmod(certificate, 0o644)  # clients need it
    except OSError as error:
        raise RaftnetError(
            f"cannot write a certificate to {folder!r}: {os_error_text(error)}; "
            "choose another directory with --https"
        ) from error


def _names(host: str, allowed: Iterable[str]) -> list[str]:
    """Return the addresses and names under which clients may reach this process."""
    names = _own_addresses() if host in _EVERY_ADDRESS else [host.partition("%")[0].lower()]
    for given in allowed:
        name = given if _is_address(given) else name_of(given)
        with contextlib.suppress(UnicodeError):
            name = name.encode("idna").decode()
        if not _is_usable(name):
            raise RaftnetError(
                f"{ALLOW} {given!r} cannot be used in a certificate: expected an IP "
                "address or a host name such as queue.example.com"
            )
        names.append(name)
    names += [socket.gethostname().lower(), "localhost", "127.0.0.1", "::1"]
    return [name for name in dict.fromkeys(names) if _is_usable(name)]


def _own_addresses() -> list[str]:
    """Return the addresses of this machine's name and, on Linux, of its interfaces."""
    found = []
    with contextlib.suppress(OSError, UnicodeError):
        found += [str(each[4][0]) for each in socket.getaddrinfo(socket.gethostname(), None)]
    if sys.platform == "linux":
        import fcntl  # Windows lacks it

        with contextlib.suppress(OSError), socket.socket() as sock:
            for _, name in socket.if_nameindex():
                with contextlib.suppress(OSError):  # it has no IPv4 address
                    reply = fcntl.ioctl(sock, _SIOCGIFADDR, os.fsencode(name).ljust(40, b"\0"))
                    found.append(socket.inet_ntoa(reply[20:24]))
    return found


def _is_usable(name: str) -> bool:
    return name not in _EVERY_ADDRESS and (_is_address(name) or bool(_NAME.fullmatch(name)))


def _is_address(name: str) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return "%" not in name
