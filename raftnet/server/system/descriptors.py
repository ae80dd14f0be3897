"""Raises the limit on the open files and sockets of a node or a web process."""

import resource

_DESCRIPTORS_SURE = 8_192  # the system's default lets every program have this many


def allow_descriptors(wanted: int) -> int:
    """Raise this process's limit on open files as close to `wanted` as the system allows.

    Return the resulting limit, or `wanted` if there is no limit. The limit is never lowered.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return wanted
    # Even without a hard limit, macOS refuses a value above its system-wide limit. So if `wanted`
    # fails, try a value that the system's default allows.
    for candidate in (wanted, min(wanted, _DESCRIPTORS_SURE)):
        limit = candidate
        if hard != resource.RLIM_INFINITY:
            limit = min(candidate, hard)
        if limit <= soft:
            break
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
        except OSError, ValueError:
            continue
        return limit
    return soft
