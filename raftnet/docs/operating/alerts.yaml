# Alert rules for Prometheus. monitoring.md, in this folder, says how to load them.
groups:
  - name: raftnet
    rules:
      - alert: RaftnetWebDown
        expr: up{job="raftnet"} == 0
        for: 1m
      - alert: RaftnetNoLeader
        expr: max(raftnet_raft_is_leader) == 0 or absent(raftnet_raft_is_leader)
        for: 30s
      - alert: RaftnetSeveralClusters
        expr: raftnet_clusters > 1
        for: 1m
      - alert: RaftnetShardNeedsSync
        expr: raftnet_shard_restored == 1
      - alert: RaftnetMoveStuck
        expr: raftnet_shard_move_age_seconds > 60
      - alert: RaftnetMemberSilent
        expr: raftnet_raft_peer_reachable == 0 and on (node) raftnet_raft_is_leader == 1
        for: 1m
      - alert: RaftnetLeaderChangesOften
        expr: max(increase(raftnet_raft_leader_changes_total[15m])) > 3
      - alert: RaftnetQueueGrows
        expr: delta(raftnet_queue_messages{state=~"ready|behind"}[10m]) > 1000
        for: 10m
      - alert: RaftnetNoConsumers
        expr: >
          raftnet_queue_messages{state="ready", queue!~".+[.]dead"} > 0
          and on (queue) rate(raftnet_queue_delivered_total[10m]) == 0
          unless on (queue) raftnet_queue_waiting_consumers > 0
          unless on (queue) raftnet_queue_paused == 1
        for: 10m
      - alert: RaftnetOldestMessageTooOld
        expr: raftnet_queue_oldest_ready_age_seconds{queue!~".+[.]dead"} > 600
      - alert: RaftnetDeadLetters
        # The part after "or" covers a new queue: increase() ignores the first sample of a series.
        expr: >
          sum by (queue) (
            increase(raftnet_queue_dead_lettered_total[10m]) > 0
            or raftnet_queue_dead_lettered_total
            unless last_over_time(raftnet_queue_dead_lettered_total[1d] offset 10m)
          ) > 0
      - alert: RaftnetTaskFails
        expr: >
          sum by (queue, task) (increase(raftnet_task_attempts_total{outcome="failed"}[5m])) >= 3
          and sum by (queue, task) (rate(raftnet_task_attempts_total{outcome="failed"}[5m]))
          > sum by (queue, task) (rate(raftnet_task_attempts_total[5m])) / 2
      - alert: RaftnetAttemptsFail
        # For consumers that publish no figures. The nodes count every nack as a failure, also a Retry.
        expr: >
          sum by (queue) (increase(raftnet_queue_returned_total[5m])) >= 5
          and sum by (queue) (rate(raftnet_queue_returned_total[5m]))
          > sum by (queue) (rate(raftnet_queue_delivered_total[5m])) / 2
          unless on (queue) rate(raftnet_task_attempts_total[5m]) > 0
        for: 2m
      - alert: RaftnetScheduleLate
        expr: max(raftnet_schedule_late_seconds) > 60
      - alert: RaftnetMemoryShort
        expr: raftnet_memory_used_bytes / raftnet_memory_limit_bytes > 0.75
        for: 5m
      - alert: RaftnetMemoryFull
        expr: max(raftnet_memory_full) == 1
      - alert: RaftnetLimitNear
        expr: max by (limit) (raftnet_limit_used{limit!~"memory|disk"} / raftnet_limit_maximum) > 0.9
        for: 5m
      - alert: RaftnetDiskShort
        expr: raftnet_disk_needed_bytes / raftnet_disk_free_bytes > 0.72
        for: 10m
      - alert: RaftnetDiskNearlyFull
        expr: max(raftnet_disk_nearly_full) == 1
      - alert: RaftnetDiskFullSoon
        expr: predict_linear(raftnet_disk_free_bytes[6h], 24 * 3600) < 0 or raftnet_disk_full == 1
        for: 10m
      - alert: RaftnetDiskDamage
        expr: increase(raftnet_damaged_pages_found_total[1h]) > 0 or increase(raftnet_damaged_files_found_total[1h]) > 0
      - alert: RaftnetRepairStuck
        expr: raftnet_damaged_pages > 0 or raftnet_damaged_files > 0
        for: 10m
      - alert: RaftnetSlowSyncs
        expr: histogram_quantile(0.99, rate(raftnet_disk_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
