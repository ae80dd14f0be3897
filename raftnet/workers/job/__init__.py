"""Stopping one running job, and its requests during an outage.

Worker processes, raftnet.tasks and `app.testing()` share these files.

- control.py: the state of a running job, and the reason to stop it.
- interrupting.py, asyncstop.py: raise the stop inside a plain function or a coroutine. A stop waits
  for the end of a request or query.
- callbacks.py, databaselibraries.py: decide when a stop may interrupt code that an ORM calls.
- outages.py, asyncoutages.py: let a job's requests wait out an outage.
- reporting.py: stores the progress that a job reports.
- loops.py, threads.py: the event loop and the threads in which jobs run.
"""
