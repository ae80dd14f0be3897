"""Code that tests of several folders share."""

from tests import folder_loader

load_tests = folder_loader(__name__)
