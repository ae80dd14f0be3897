"""What macOS, WSL 1 and shared folders refuse, and what Python lacks on Windows, imitated;
installing.

The tests also cover gevent, Django, httpx and Wagtail. Long test: `.ci/measure apps`.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
