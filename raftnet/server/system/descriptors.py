"""How many files and sockets a process may have open: as many as it needs, where the system allows
that. For nodes and web processes."""

import resource

_DESCRIPTORS_SURE = 8_192  # as many as the system's default lets every program have


def allow_descriptors(wanted: int) -> int:
    """How many files this process may have open; raised to `wanted` as far as that is possible."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return wanted
    # Where nothing is said to limit it, macOS refuses what is above a limit of the whole system.
    for most in (wanted, min(wanted, _DESCRIPTORS_SURE)):
        most = most if hard == resource.RLIM_INFINITY else min(most, hard)
        if most <= soft:
            break
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (most, hard))
        except (OSError, ValueError):
            continue
        return most
    return soft
