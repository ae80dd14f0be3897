"""Rules about the project itself.

architecture/   import layers, lengths, links, and the scripts in .ci/
documents/      runs the examples of the manual
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
