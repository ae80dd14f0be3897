"""Every kind of finding, with its level and its headline, for `why` and the web process."""

from typing import NamedTuple

# The levels say when somebody should look. The dashboard shows them as green, amber and red.
WELL = "well"
SOON = "soon"
NOW = "now"
FAILING = "jobs_failing"
# The notes that `why` prints before "all_well". Scripts may expect that finding before the others.
LEADING = (FAILING, "old_messages", "held_calls", "slow_syncs", "losing_messages")
# Notes about nodes that are problems for the dashboard, because a supplied alert reports the same.
WARNINGS = ("memory_short", "disk_short", "limit_near", "slow_syncs", "emptied", "heals")


class Kind(NamedTuple):
    """A kind of finding. The level is NOW if requests are not served, or data is in danger."""

    level: str
    headline: str  # stays the same while nothing changes; {} is the node's address
    needs_text: bool = False  # the headline lacks details, so the finding's text is shown too


KINDS = {
    "all_well": Kind(WELL, "All is well."),
    "nobody_answers": Kind(NOW, "No node is reachable."),
    "no_cluster": Kind(NOW, "No member of a cluster is reachable.", needs_text=True),
    "several_clusters": Kind(NOW, "The servers belong to different clusters."),
    "states_differ": Kind(NOW, "Two nodes hold different data."),
    "one_node_twice": Kind(NOW, "Two processes claim to be the same node."),
    "founding_waits": Kind(NOW, "{} is waiting for the other initial members."),
    "founding_incomplete": Kind(NOW, "The cluster has not formed yet."),
    "quorum_lost": Kind(NOW, "Too many nodes have lost their data: no leader can be elected."),
    "no_quorum": Kind(NOW, "No quorum: too few nodes are running to accept writes."),
    "no_leader": Kind(NOW, "The cluster has no leader."),
    "quorum_unconfirmed": Kind(NOW, "The leader may have lost its quorum.", needs_text=True),
    "leader_unreachable": Kind(NOW, "The web process cannot reach the leader {}."),
    "lone_founder": Kind(SOON, "{} has created a separate cluster."),
    "other_cluster": Kind(SOON, "{} belongs to a different cluster."),
    "other_node": Kind(SOON, "A different node is running at {}."),
    "moved": Kind(SOON, "A node has moved to {}."),
    "emptied": Kind(SOON, "{} has lost its data and is running as a new node."),
    "not_heard_by_leader": Kind(SOON, "The leader cannot reach {}."),
    "not_heard": Kind(SOON, "{} is unreachable."),
    "may_have_failed": Kind(SOON, "{} is not responding."),
    "heals": Kind(SOON, "{} is recovering from damaged files."),
    "repairing": Kind(SOON, "{} is repairing damaged pages."),
    "repair_stuck": Kind(NOW, "{} has damaged messages, and finds no good copy."),
    "repaired": Kind(SOON, "{} has repaired damaged pages."),
    "rewriting": Kind(SOON, "{} is replacing damaged files."),
    "rewritten": Kind(SOON, "{} has replaced damaged files."),
    "disk_full": Kind(SOON, "The disk of {} is full."),
    "disk_nearly_full": Kind(
        NOW, "The disk of {} is nearly full: new messages and keys are refused."
    ),
    "disk_short": Kind(SOON, "{} is low on disk space.", needs_text=True),
    "memory_full": Kind(NOW, "Memory is full: new messages and keys are refused."),
    "memory_short": Kind(SOON, "{} is low on memory."),
    "largest_queues": Kind(SOON, "These queues are the largest.", needs_text=True),
    "largest_results": Kind(SOON, "Stored results use much of the memory.", needs_text=True),
    "largest_steps": Kind(SOON, "Stored steps use much of the memory.", needs_text=True),
    "largest_keys": Kind(SOON, "Keys use much of the memory.", needs_text=True),
    "most_dedup_ids": Kind(SOON, "These queues have the most deduplication ids.", needs_text=True),
    "installing": Kind(SOON, "{} is receiving a snapshot."),
    "change_stuck": Kind(SOON, "A membership change is stuck."),
    "target_not_reached": Kind(SOON, "The requested membership change is not complete."),
    "learner_stuck": Kind(SOON, "{} is not catching up."),
    "learner_behind": Kind(SOON, "{} is catching up."),
    "not_promoted": Kind(SOON, "{} is not a voter yet."),
    "voter_stuck": Kind(SOON, "{} is not catching up."),
    "voter_behind": Kind(SOON, "{} is catching up."),
    "disk_stands": Kind(SOON, "Disk writes on {} are stalled."),
    "slow_syncs": Kind(SOON, "The disk of {} is slow.", needs_text=True),
    "apply_stands": Kind(SOON, "{} is not applying committed entries."),
    "apply_behind": Kind(SOON, "{} is catching up."),
    "removed_runs": Kind(SOON, "{} was removed but is still running."),
    "not_taken_in": Kind(SOON, "{} is running but has not joined a cluster."),
    "no_member": Kind(SOON, "{} is not a member of the cluster."),
    "schedule_late": Kind(SOON, "A schedule is late.", needs_text=True),
    "schedule_unknown_zone": Kind(
        SOON, "The leader does not know a schedule's time zone.", needs_text=True
    ),
    "schedule_bad_rule": Kind(SOON, "The leader cannot read a schedule's rule.", needs_text=True),
    "schedule_too_far_ahead": Kind(SOON, "A schedule is planned too far ahead.", needs_text=True),
    "ticks_skipped": Kind(SOON, "A schedule has skipped ticks.", needs_text=True),
    "clock_differs": Kind(SOON, "The clock of {} differs from the other nodes'.", needs_text=True),
    "token_expires": Kind(SOON, "A token in use expires soon.", needs_text=True),
    "tolerates_nothing": Kind(SOON, "If one more node fails, the cluster stops."),
    "not_reached_from_here": Kind(SOON, "The web process cannot reach {}."),
    "server_unknown": Kind(SOON, "{} is in the server list but is not a member."),
    "limit_reached": Kind(SOON, "A limit has been reached.", needs_text=True),
    "limit_near": Kind(SOON, "A limit is nearly reached.", needs_text=True),
    "credential_refused": Kind(SOON, "{} rejects the web process's credential.", needs_text=True),
    "accepts_plain": Kind(SOON, "Connections without TLS are still accepted.", needs_text=True),
    "accepts_old_secret": Kind(SOON, "The old secret is still accepted.", needs_text=True),
    FAILING: Kind(SOON, "Most attempts of a task are failing.", needs_text=True),
    "old_messages": Kind(SOON, "A queue is not keeping up.", needs_text=True),
    "held_calls": Kind(SOON, "A queue is running out of room.", needs_text=True),
    "losing_messages": Kind(SOON, "A queue is losing messages.", needs_text=True),
    "new_dead_letters": Kind(SOON, "A queue has new dead letters.", needs_text=True),
    "no_consumer": Kind(SOON, "A queue has no consumer.", needs_text=True),
    "long_job": Kind(SOON, "A job has been running for over an hour.", needs_text=True),
    "paused": Kind(WELL, "A queue is paused.", needs_text=True),
    "shard_restored": Kind(NOW, "This shard was restored, and serves nothing yet."),
    "shard_given_up": Kind(NOW, "This shard is no longer part of the store.", needs_text=True),
    "shard_lost": Kind(NOW, "This shard was given up.", needs_text=True),
    "shard_removed": Kind(SOON, "This shard was removed but is still running."),
    "shard_replaced": Kind(
        NOW, "A different cluster runs at this shard's address.", needs_text=True
    ),
    "shard_refuses": Kind(SOON, "This shard rejects the token.", needs_text=True),
    "shard_needs_sync": Kind(SOON, "This shard needs a sync.", needs_text=True),
    "move_stuck": Kind(NOW, "A move is stuck: its names are not served.", needs_text=True),
}
