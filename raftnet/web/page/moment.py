"""A moment is one object with the cluster's state at one time, as the dashboard shows it. It has
names, numbers and short texts; each view requests any further data itself."""

from raftnet.client.values.advice import CLIENT_PROGRAM, NEW_ADDRESS, new_node_command
from raftnet.report.jsonforms import Object
from raftnet.web.observer.clusterreport import ClusterReport
from raftnet.web.page.events import Events
from raftnet.web.page.files import version
from raftnet.web.page.headlines import finding_objects
from raftnet.web.page.recorder import message_totals
from raftnet.wire.address import parse_address

_COPIED = (
    "address",
    "term",
    "voter",
    "lag",
    "rtt_ms",
    "match_index",
    "next_index",
    "log_bytes",
    "disk_full",
    "note",
    "commit_index",
    "applied_index",
    "last_index",
)


def moment_object(report: ClusterReport, events: Events, is_read_only: bool) -> Object:
    """Build a moment. While its `index` stays the same, no queue and no key has changed."""
    status = report.status
    leader = report.view.leader
    statuses = report.look.answered.values()
    contact = leader.address if leader else report.look.servers[0]
    return {
        "time": status["time"],
        "page": version(),
        "read_only": is_read_only,
        "index": max((status.applied_index for status in statuses), default=0),
        "term": status["term"],
        "findings": finding_objects(report),
        "news": events.news(report.moment.time) if leader is not None else None,
        "events": events.number,
        "totals": None if report.queues is None else message_totals(report.queues),
        "has_celery": bool(report.look.figures and report.look.figures.celery_queues()),
        "program": CLIENT_PROGRAM,
        "join": new_node_command(NEW_ADDRESS, contact, is_secured=report.look.has_credential),
        "nodes": nodes(report, events),
    } | ({"shard": shard} if (shard := shard_of(report)) else {})


def shard_of(report: ClusterReport) -> int:
    """Return the number of the shard that the report is about, or 0 if it is no shard."""
    return max(
        [report.look.shard, *(told.numbers.get("shard", 0) for told in report.told.values())]
    )


def nodes(report: ClusterReport, events: Events) -> list[Object]:
    """List the members and other nodes that answer or should, in a stable order by address."""
    view, status = report.view, report.status
    names = {node["node_id"]: node["address"] for node in status["nodes"] if node["node_id"]}
    members = {f"{member.node_id:016x}": member for member in view.members}
    found: dict[str, Object] = {}
    for node in status["nodes"]:
        node_id = node["node_id"]
        member = members.get(node_id)
        key = node_id or node["address"]
        if key in found and (member is None or node["address"] != member.address):
            continue  # the same node under a second address
        if member is None and not node["reachable"] and view.view is not None:
            continue  # `why` reports this wrong server address
        is_silent = member is not None and not view.runs(member)
        numbers, limits = node["numbers"], node["limits"]
        found[key] = {name: node.get(name) for name in _COPIED} | {
            "role": node.get("state"),
            "leads": view.leader is not None and node_id == f"{view.leader.node_id:016x}",
            "member": member is not None,
            "dead": is_silent or member is None and not node["reachable"],
            "since": events.silent.get(member.address if member else node["address"]),
            "error": None if node["reachable"] else node["error"],
            "voted_for": names.get(numbers.get("voted_for")),
            "disk_free": numbers.get("disk_free_bytes"),
            "memory": limits.get("memory", {}).get("used"),
            "memory_limit": limits.get("memory", {}).get("maximum"),
        }
    return sorted(found.values(), key=lambda node: parse_address(node["address"]))
