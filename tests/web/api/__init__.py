"""Tests of the routes, without sockets."""

from tests import folder_loader

load_tests = folder_loader(__name__)
