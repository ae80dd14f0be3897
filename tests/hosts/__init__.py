"""One application in the real servers that host it: uWSGI, gunicorn, uvicorn and others."""

from tests import folder_loader

load_tests = folder_loader(__name__)
