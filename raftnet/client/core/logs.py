"""Log output of consume() loops and worker pools, to the logger "raftnet". The logging module is
imported only when it is needed."""

NAME = "raftnet"


def warn(text: str) -> None:
    """Log a problem that does not end the loop. Without a handler it appears on stderr."""
    import logging
    logging.getLogger(NAME).warning("%s", text)


def tell(text: str) -> None:
    """Log normal progress."""
    import logging
    logging.getLogger(NAME).info("%s", text)
