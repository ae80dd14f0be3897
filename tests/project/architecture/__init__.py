"""Rules about the project itself: layers, forbidden imports, lengths, the top level, links."""

from tests import folder_loader

load_tests = folder_loader(__name__)
