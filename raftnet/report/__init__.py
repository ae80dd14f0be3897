"""Results and the cluster's state as text and JSON, for the command line and the web process.

- rollcall.py: asks all nodes.
- absences.py: times the members that do not respond.
- why.py, findings/: diagnose a cluster, with a *finding* for each problem.
- backlogs.py: reads which queues are stalled.
- storedcalls.py: shows a message as a call.
- words.py: counts and names in a sentence.
"""
