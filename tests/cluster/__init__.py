"""Real nodes under faults, load and upgrades. The crash test is in ../crash/.

damage/       damaged files and slow disks
endurance/    long runs: full disks and memory, backups, many clients
failover/     killed and suspended leaders
jobs/         groups, limits, results, topics and schedules under crashes and load
locks/        fair locks, with a process for each contender
membership/   nodes that are added, moved or replaced
partitions/   cut and slow networks
sharding/     a store of several clusters
silent/       a machine that is frozen, or whose packets are dropped
upgrade/      the stored files and the programs of releases
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
