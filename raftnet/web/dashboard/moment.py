"""A moment is one object with the cluster's state at one time, as the dashboard shows it. It has
names, numbers and short texts; each view requests any further data itself.

A moment is built from a *report*, the result of one poll of the nodes. `report.view` is the cluster
that the poll shows, and `report.status` the same as JSON. `report.look` has the nodes' raw answers.
`events` is the cluster's timeline.
"""

from raftnet.client.values.advice import CLIENT_PROGRAM, NEW_ADDRESS, new_node_command
from raftnet.report.jsonforms import Object
from raftnet.web.dashboard.events import Events
from raftnet.web.dashboard.files import version
from raftnet.web.dashboard.headlines import finding_objects
from raftnet.web.dashboard.recorder import message_totals
from raftnet.web.observer.clusterreport import ClusterReport
from raftnet.wire.address import parse_address

# These fields of a node are copied from the report's status.
_COPIED = (
    "node_id",
    "term",
    "voter",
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
    # `contact` is the node to name in the command that adds a node.
    if leader is not None:
        contact = leader.address
        polled_at = report.moment.time
        news = events.news(polled_at)  # a recent election, if any
    else:
        contact = report.look.servers[0]
        news = None
    totals = None
    if report.queues is not None:
        totals = message_totals(report.queues)
    task_statistics = report.look.figures  # published by worker pools
    moment = {
        "time": status["time"],
        "page": version(),  # a hash of the dashboard's files
        "read_only": is_read_only,
        "index": max((status.applied_index for status in statuses), default=0),
        "term": max((node.term for node in report.view.nodes.values()), default=0),
        "findings": finding_objects(report),
        "news": news,
        "events": events.number,  # changes whenever the timeline does
        "totals": totals,
        "has_celery": bool(task_statistics and task_statistics.celery_queues()),
        "program": CLIENT_PROGRAM,
        "join": new_node_command(NEW_ADDRESS, contact, is_secured=report.look.has_credential),
        "nodes": nodes(report, events),
    }
    shard = shard_of(report)
    if shard:
        moment["shard"] = shard
    return moment


def shard_of(report: ClusterReport) -> int:
    """Return the number of the shard that the report is about, or 0 for an unsharded cluster. The
    nodes' statistics (`told`) may have the number before the poll itself knows it."""
    reported = [statistics.numbers.get("shard", 0) for statistics in report.told.values()]
    return max([report.look.shard, *reported])


def nodes(report: ClusterReport, events: Events) -> list[Object]:
    """Return a row for each member, and for each other node that answers, sorted by address. If no
    member answers, every address that was asked gets a row."""
    cluster = report.view
    status = report.status
    addresses_by_id = {
        node["node_id"]: node["address"] for node in status["nodes"] if node["node_id"]
    }
    members = {f"{member.node_id:016x}": member for member in cluster.members}
    rows: dict[str, Object] = {}
    for node in sorted(status["nodes"], key=lambda node: not node["reachable"]):
        node_id = node["node_id"]
        member = members.get(node_id)
        key = node_id or node["address"]
        if key in rows:
            continue  # the same node under a second address; an answer has come first
        are_members_known = cluster.view is not None  # some member has answered, and lists them
        if member is None and not node["reachable"] and are_members_known:
            continue  # a wrong address in the server list, which a finding reports
        if member is not None:
            is_dead = not cluster.runs(member)  # neither this process nor the cluster hears it
            address = member.address
        else:
            is_dead = not node["reachable"]
            address = node["address"]
        error = None
        if not node["reachable"]:
            error = node["error"]
        numbers = node["numbers"]
        memory = node["limits"].get("memory", {})
        role = node.get("state")  # exactly as the node itself reports it
        if node["address"] in cluster.strangers:
            role = "foreign"
        has_lag = cluster.leader is not None and member is not None
        rows[key] = {name: node.get(name) for name in _COPIED} | {
            "address": address,
            "role": role,
            "lag": node["lag"] if has_lag else None,
            "leads": cluster.leader is not None and node_id == f"{cluster.leader.node_id:016x}",
            "member": member is not None,
            "dead": is_dead,
            "since": events.silent.get(address),  # the start of its outage
            "error": error,
            "voted_for": addresses_by_id.get(numbers.get("voted_for")),
            "disk_free": numbers.get("disk_free_bytes"),
            "memory": memory.get("used"),
            "memory_limit": memory.get("maximum"),
        }
    return sorted(rows.values(), key=lambda node: parse_address(node["address"]))
