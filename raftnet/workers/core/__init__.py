"""The decisions of a worker pool, without I/O or a clock. Start reading at core.py.

core.py has the events, jobs.py the table of jobs, and each of the other files one rule.
"""
