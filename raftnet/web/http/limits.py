"""What a client may ask of an HttpServer, and how long it may take."""

from dataclasses import dataclass

KIB = 1024
MIB = 1024 * KIB


@dataclass(frozen=True, slots=True)
class Limits:
    """Times are looked at every `look_s`, so they may last that much longer."""

    connections_max: int = 10_000
    refused_connections_max: int = 50  # beyond them, until they have read why
    read_bytes_max: int = 64 * KIB  # at once, so that no turn takes long
    head_bytes_max: int = 32 * KIB
    headers_max: int = 100
    small_body_bytes: int = 16 * KIB  # those up to here are not counted in the next one
    bodies_bytes_max: int = 128 * MIB  # of all requests that are under way
    unread_bytes_max: int = 64 * MIB  # answers that wait for their clients to read
    ahead_bytes_max: int = 64 * KIB  # requests that are sent before an answer

    head_s: float = 10.0  # from its first byte to its last
    body_s: float = 30.0  # the same, and a second more for every so many bytes:
    body_bytes_per_s_min: int = 16 * KIB
    unread_s: float = 30.0  # an answer of which no more is read or acknowledged
    idle_s: float = 75.0  # a connection without a request
    gives_way_s: float = 1.0  # idle for so long, it may be closed for a new one
    leave_s: float = 5.0  # read on after the last answer, so that it arrives
    stop_s: float = 5.0  # of requests under way, when the server stops
    look_s: float = 1.0
