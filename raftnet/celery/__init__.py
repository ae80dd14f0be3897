"""raftnet as Celery's broker and result backend. docs/switching/celery.md is the manual.

If raftnet is installed, its entry points let Celery import this package for a `raftnet://` URL.
Otherwise the program must import it. Nothing else in raftnet does.
"""

import importlib.util

# Tools such as unittest's discovery import every package, also where Celery is not installed.
if importlib.util.find_spec("celery") is not None:
    from celery.app.backends import BACKEND_ALIASES
    from kombu.transport import TRANSPORT_ALIASES

    from raftnet.celery import figures  # noqa: F401  # it connects to a signal
    from raftnet.celery.backend import Backend
    from raftnet.celery.transport import Transport

    __all__ = ["Backend", "Transport"]

    TRANSPORT_ALIASES["raftnet"] = "raftnet.celery:Transport"
    BACKEND_ALIASES["raftnet"] = "raftnet.celery:Backend"
