"""What loops and pools have to say goes to `logging`, under the name raftnet. That is only loaded
when there is something."""

NAME = "raftnet"


def warn(text: str) -> None:
    """Something went wrong, and the loop goes on. Without a handler it is shown on stderr."""
    import logging
    logging.getLogger(NAME).warning("%s", text)


def tell(text: str) -> None:
    """All is well."""
    import logging
    logging.getLogger(NAME).info("%s", text)
