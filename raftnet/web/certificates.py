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

from raftnet.config import MIB
from raftnet.errors import RaftnetError, os_error_text
from raftnet.input.bounded import InputLimit, InputTooLargeError, read_file
from raftnet.security.generating import make_key_pair, write_private
from raftnet.security.tls import server_context
from raftnet.termination import cleanup_before_termination
from raftnet.web.auth.crosssite import ALLOW, name_of

FILE_LIMIT = InputLimit(MIB, "a certificate or key", "replace it with the right PEM file")
_NAME = re.compile(r"[a-z0-9_-]+(\.[a-z0-9_-]+)*")
_WILDCARD_ADDRESSES = ("0.0.0.0", "::")
_SIOCGIFADDR = 0x8915  # Linux: the IPv4 address of an interface
# Not an authority: a client that trusts this certificate trusts no other because of it.
_EXTENSIONS = "basicConstraints = critical, CA:FALSE\nextendedKeyUsage = serverAuth\n"
_RECREATE_HINT = "or delete both files and restart to get a new self-signed certificate"
_DER_VERSION_TAG = 0xA0  # the first byte of a certificate's optional version field
_DAYS = 820  # macOS and iOS refuse a certificate that is valid for more than 825


def paths_in(folder: str) -> tuple[str, str]:
    """Return the paths of the certificate and the key."""
    return os.path.join(folder, "cert.pem"), os.path.join(folder, "key.pem")


def load_context(
    folder: str, host: str, allowed: Iterable[str], say: Callable[[str], None]
) -> ssl.SSLContext:
    """Return the TLS context for the files in the folder. Raises RaftnetError.

    If neither file exists, create a self-signed pair for the listening `host` and the `allowed`
    names, and report that by calling `say`.
    """
    certificate, key = paths_in(folder)
    if not os.path.lexists(certificate) and not os.path.lexists(key):
        names = _subject_names(host, allowed)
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
    _read_pem(certificate, "CERTIFICATE")  # only to check it, for a clearer error than OpenSSL's
    if b"ENCRYPTED" in _read_pem(key, "PRIVATE KEY"):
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
        reason_text = (reason or "damaged PEM").lower().replace("_", " ")
        raise RaftnetError(
            f"OpenSSL rejects {certificate!r} or {key!r} ({reason_text}): replace them, "
            f"{_RECREATE_HINT}"
        ) from error


def validity(pem: bytes) -> tuple[datetime, datetime] | None:
    """Return the first certificate's start and expiry time, or None if they are unreadable.

    The DER encoding is parsed here, because the module ssl returns the dates only of a peer's
    certificate.
    """
    block = re.search(rb"CERTIFICATE-----([^-]+)-----END", pem)
    if block is None:
        return None
    try:
        # `_split_der` returns the contents of the first element, and the elements after it.
        certificate, _ = _split_der(base64.b64decode(block[1]))
        fields, _ = _split_der(certificate)  # the signed part (tbsCertificate)
        if fields[0] == _DER_VERSION_TAG:  # skip the version, which is optional
            _, fields = _split_der(fields)
        for _ in range(3):  # skip the serial number, the algorithm and the issuer
            _, fields = _split_der(fields)
        period, _ = _split_der(fields)
        start, after_start = _split_der(period)
        end, _ = _split_der(after_start)
        return _der_time(start), _der_time(end)
    except IndexError, ValueError:
        return None


def _split_der(data: bytes) -> tuple[bytes, bytes]:
    """Return the contents of the first DER element, and the bytes after it."""
    start = 2  # after the tag and the first byte of the size
    size = data[1]
    if size > 0x80:  # the long form: the low bits say how many further bytes hold the size
        start += size - 0x80
        size = int.from_bytes(data[2:start])
    return data[start : start + size], data[start + size :]


def _der_time(text: bytes) -> datetime:
    """Parse a time of a certificate. A year of two digits is between 1950 and 2049."""
    if len(text) == len("YYMMDDHHMMSSZ"):
        century = b"20" if text < b"50" else b"19"
        text = century + text
    return datetime.strptime(text.decode(), "%Y%m%d%H%M%SZ").replace(tzinfo=UTC)


def _read_pem(path: str, label: str) -> bytes:
    """Return the contents of a PEM file. Raises RaftnetError unless it has a complete block with
    this label, such as CERTIFICATE."""
    try:
        data = read_file(path, FILE_LIMIT)
    except InputTooLargeError as error:
        raise RaftnetError(f"{path!r}: {error}") from error
    except OSError as error:
        raise RaftnetError(
            f"cannot read {path!r}: {os_error_text(error)}; --https needs both "
            f"cert.pem and key.pem: provide the file, {_RECREATE_HINT}"
        ) from error
    marks = re.findall(f"-----(BEGIN|END) [A-Z ]{{0,20}}{label}-----".encode(), data)
    if not marks or marks[-1] != b"END":
        raise RaftnetError(
            f"{path!r} contains no complete {label} in PEM format: copy it again, "
            f"convert it with openssl, {_RECREATE_HINT}"
        )
    return data


def _create(certificate: str, key: str, names: list[str]) -> None:
    """Write a new key and a self-signed certificate for `names` to these two paths."""
    folder = os.path.dirname(key)
    alt_names = []
    for name in names:
        if _is_address(name):
            alt_names.append(f"IP:{name}")
        else:
            alt_names.append(f"DNS:{name}")
    extensions = f"{_EXTENSIONS}subjectAltName = {', '.join(alt_names)}\n"
    try:
        key_pem, certificate_pem = make_key_pair(extensions, _DAYS)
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


def _subject_names(host: str, allowed: Iterable[str]) -> list[str]:
    """Return the addresses and names for a new certificate: the listening `host`, the names that
    `--allowed-host` has `allowed`, and this machine's own names."""
    if host in _WILDCARD_ADDRESSES:
        names = _own_addresses()
    else:
        host_without_zone, _, _ = host.partition("%")  # as in fe80::1%eth0
        names = [host_without_zone.lower()]
    for given in allowed:
        name = given
        if not _is_address(given):
            name = name_of(given)  # in lower case, and without a port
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
    addresses = []
    with contextlib.suppress(OSError, UnicodeError):
        for *_, socket_address in socket.getaddrinfo(socket.gethostname(), None):
            addresses.append(str(socket_address[0]))
    if sys.platform == "linux":
        import fcntl  # Windows lacks it

        with contextlib.suppress(OSError), socket.socket() as sock:
            for _index, name in socket.if_nameindex():
                with contextlib.suppress(OSError):  # the interface has no IPv4 address
                    # A `struct ifreq` has 40 bytes. In the reply, the address is at offset 20.
                    request = os.fsencode(name).ljust(40, b"\0")
                    reply = fcntl.ioctl(sock, _SIOCGIFADDR, request)
                    addresses.append(socket.inet_ntoa(reply[20:24]))
    return addresses


def _is_usable(name: str) -> bool:
    """Return whether a certificate can be issued for this host name or address."""
    return name not in _WILDCARD_ADDRESSES and (_is_address(name) or bool(_NAME.fullmatch(name)))


def _is_address(name: str) -> bool:
    """Return whether the name is an IP address without an IPv6 zone."""
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return "%" not in name
