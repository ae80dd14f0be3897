"""Real consumers: a poison message that kills each of them is buried with its history and holds up
nobody; messages, values and names of every size, and what is said beyond the bounds.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
