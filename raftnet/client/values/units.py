"""Numbers with their units, for people."""


def size_text(size: int) -> str:
    """A number of bytes for people: 120.0 MB."""
    for unit, name in ((10**9, "GB"), (10**6, "MB"), (10**3, "kB")):
        if size >= unit:
            return f"{size / unit:.1f} {name}"
    return f"{size} bytes"


def seconds_text(milliseconds: int) -> str:
    """Milliseconds as seconds: 90, 0.25."""
    whole, rest = divmod(milliseconds, 1000)
    return f"{whole}.{rest:03}".rstrip("0") if rest else str(whole)
