"""raftnet in the places where users run it.

containers/   the files for compose and Kubernetes
hosts/        application servers, such as uWSGI, gunicorn and uvicorn
platforms/    Windows and macOS, installing, green threads and frameworks
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
