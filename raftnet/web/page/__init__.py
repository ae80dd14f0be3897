"""The page of `raftnet web`: its files (static/), its stream of moments, and what its views ask.

files.py      serves static/, with a policy that allows no script but these
stream.py     one moment after the other, to all who look
moment.py     what a look at the cluster shows, as the page draws it
sentences.py  what is wrong in a short sentence, and what to do
headlines.py  the order and colour of those sentences
othershards.py    the problems of a store's other shards, among those sentences
events.py     elections, outages and changes of members, as they are seen
rings.py      figures of the last hours, in a file of fixed size
recorder.py, plots.py     writing those figures, and reading them as rates and totals
queues.py, queueview.py, workers.py, log.py, keys.py    the data for each view
schedules.py, tasks.py    the views that cover every shard
jobview.py, groups.py     one job with its workflow; a queue's largest groups
messagelist.py, deadletters.py, reasons.py              a queue's tabs, and dead letters by reason

Rules: looking changes nothing. What is asked for is read from the leader's own state, which writes
no entry. Actions are requests to the public API, so the page can do nothing that curl can't.
"""
