"""The limits of an HttpServer on sizes, counts and times."""

from dataclasses import dataclass

KIB = 1024
MIB = 1024 * KIB


@dataclass(frozen=True, slots=True)
class Limits:
    """Time limits are checked every `look_s`, so they may be exceeded by that much."""

    connections_max: int = 10_000
    refused_connections_max: int = 50  # further connections that stay open to read their refusal
    read_bytes_max: int = 64 * KIB  # per read, so that no turn of the event loop takes long
    head_bytes_max: int = 32 * KIB
    headers_max: int = 100
    small_body_bytes: int = 16 * KIB  # bodies up to this size do not count in `bodies_bytes_max`
    bodies_bytes_max: int = 128 * MIB  # for the bodies of all requests in flight together
    unread_bytes_max: int = 64 * MIB  # for all responses that wait for their clients to read
    ahead_bytes_max: int = 64 * KIB  # for the pipelined requests of one connection

    head_s: float = 10.0  # from the first byte of a head to its last
    body_s: float = 30.0  # from the start of a body to its end
    body_bytes_per_s_min: int = 16 * KIB  # each time this much arrives, `body_s` grows by 1 s
    unread_s: float = 30.0  # for a response of which nothing more is read or acknowledged
    idle_s: float = 75.0  # for a connection without a request
    gives_way_s: float = 1.0  # a connection that is idle this long may be closed for a new one
    leave_s: float = 5.0  # input is discarded this long after the last response, so that it arrives
    stop_s: float = 5.0  # for the requests in flight when the server stops
    look_s: float = 1.0
