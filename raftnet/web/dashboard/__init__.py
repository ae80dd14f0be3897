"""The dashboard of `raftnet web`: its files (static/), its live updates, and the data of its views.

    files.py          serves static/, with a policy that allows no other scripts
    moment.py         a *moment*: the cluster's state at one time, as the dashboard shows it
    stream.py         sends each new moment to all open dashboards
    sentences.py      a problem as a short sentence, and what to do about it
    headlines.py      the order and colour of those sentences
    othershards.py    the problems of a store's other shards, among those sentences
    events.py         the timeline of elections, outages and membership changes
    rings.py          the figures of the last hours, in a file of fixed size
    recorder.py, plots.py     writing those figures, and reading them as rates and totals
    coverage.py       the time that those figures have measured, and whether it has gaps
    queues.py, queueview.py, workers.py, log.py, keys.py    the data for each view
    consumersurvey.py, consumerreads.py, consumersweep.py    finding the consumers for workers.py
    sortedpages.py    the pages of a list that this process holds in memory
    schedules.py, tasks.py    the views that cover every shard
    jobview.py, groups.py     one job with its workflow; a queue's largest groups
    keyview.py        one key, for its editor
    messagelist.py, deadletters.py, reasons.py    a queue's tabs, and dead letters by reason

Viewing the dashboard changes nothing: its data is read from the leader's own state, which writes no
log entry. Actions are requests to the public API, so the dashboard can do nothing that curl can't.
"""
