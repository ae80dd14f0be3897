"""Code for Django, Sentry and OpenTelemetry.

raftnet depends on none of these packages, so a module in this folder is imported only if the
program already uses its package. A running worker of an earlier release may thus import such a
module after an upgrade. So keep the names that the earlier release calls, and import only names
that it has (../formerlayout.py, tests/upgrade/long_django_pools.py).

commithooks.py orders the callbacks of a commit.
"""
