"""One application in the real servers that host it: uWSGI, gunicorn, uvicorn and others.

Long tests: `.ci/run "real hosts"` and `.ci/measure hosts`. With `--commit`, long_hosts.py runs the
application with an older raftnet.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
