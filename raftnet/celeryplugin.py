"""Hides the token of a `raftnet://` URL in `celery report`, `inspect` and `graph workers`.

Celery hides only a password after a colon, and only in some settings. With another broker,
`celery report` loads neither raftnet's transport nor its backend. So the `celery` command loads
this module through an entry point, in every program, and it must load only kombuplugin.py.
"""

import contextlib
import functools
import re
from collections.abc import Mapping
from typing import Any

from raftnet import kombuplugin

_SCHEME = re.compile("raftnet://", re.IGNORECASE)
_TOKEN = re.compile(r"(?<=raftnet://)[^\s/@]+(?=@)", re.IGNORECASE)


def _without_tokens(value: Any) -> Any:
    """Return a setting with ** in place of each token."""
    if isinstance(value, str):
        return _TOKEN.sub("**", value)
    if isinstance(value, Mapping):
        return {name: _without_tokens(member) for name, member in value.items()}
    if type(value) in (list, tuple):
        return type(value)(map(_without_tokens, value))
    return value


def _wrap_filters(utils: Any) -> None:
    """Extend the functions of celery.app.utils through which every report passes its settings."""
    sanitizer = "sanitize_url"
    if not hasattr(utils, sanitizer):  # up to Celery 5.6
        sanitizer = "maybe_sanitize_url"
    sanitize_url = getattr(utils, sanitizer)
    filter_settings = utils.filter_hidden_settings

    def sanitize_any_url(url: Any, *arguments: Any, **options: Any) -> Any:
        if isinstance(url, str) and _SCHEME.search(url):
            return _without_tokens(url)  # kombu's parser fails on a list of addresses
        return sanitize_url(url, *arguments, **options)

    setattr(utils, sanitizer, sanitize_any_url)
    utils.filter_hidden_settings = lambda settings: _without_tokens(filter_settings(settings))


def _wrap_graphs(formatter_class: Any) -> None:
    """Extend the method through which `celery graph` passes each label."""
    format_line = formatter_class.FMT

    def format_without_tokens(formatter: Any, *arguments: Any, **fields: Any) -> Any:
        return format_line(formatter, *_without_tokens(arguments), **fields)

    formatter_class.FMT = format_without_tokens


@functools.cache  # once
def hide_tokens() -> None:
    """Make Celery's reports and graphs hide tokens."""
    import celery.app.utils
    import celery.utils.graph

    _wrap_filters(celery.app.utils)
    _wrap_graphs(celery.utils.graph.GraphFormatter)


# Tools that import every module also run where Celery is not installed.
with contextlib.suppress(ImportError):
    import click

    hide_tokens()
    kombuplugin.add_transport()  # with lazy imports, kombu loads its own entry points too late

    # The entry point's value must be a command. This one does nothing, and is not listed.
    NO_COMMAND = click.Command("raftnet-none", hidden=True)
