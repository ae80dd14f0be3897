"""What macOS, WSL 1 and shared folders refuse, and what Python lacks on Windows, imitated;
installing.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
