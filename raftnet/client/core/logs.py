"""Log output of the library, to the logger "raftnet". The logging module is imported only
when it is needed."""

NAME = "raftnet"


def warn(text: str) -> None:
    """Log a problem that does not end the loop. Without a handler it appears on stderr."""
    import logging

    logging.getLogger(NAME).warning("%s", text)
