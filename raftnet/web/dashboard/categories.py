"""The pages of a tab's categories, which are the reasons of dead letters, or message groups."""

from typing import Any

from raftnet.client.values.checks import U64_MAX
from raftnet.report.jsonforms import Object
from raftnet.web.api.routes import Parameter
from raftnet.web.dashboard.routing import number_up_to
from raftnet.wire.surveys import GROUPS_MAX

PAGE_SIZE = GROUPS_MAX  # so that the leader's own count fills the first page of groups
AFTER = Parameter("after", number_up_to(U64_MAX), "the `more` value of the previous page")


def page_of(categories: list[Any], after: int) -> Object:
    """Return the page that follows the first `after` categories, and the cursor of the next one."""
    end = after + PAGE_SIZE
    return {"groups": categories[after:end], "more": end if end < len(categories) else None}
