"""Plans of moves, and the owners of slots after a loss. cluster/sharding/ has real stores."""

from tests import folder_loader

load_tests = folder_loader(__name__)
