"""raftnet: a replicated message queue. README.md is the way in."""

import os.path as _path

VERSION = "0.1.0"

# How the programs are called: from a checkout, or as pip has installed them.
IS_CHECKOUT = _path.exists(_path.join(_path.dirname(_path.dirname(__file__)), "mqclient.py"))
NODE_COMMAND = "python3 node.py" if IS_CHECKOUT else "raftnet node"
CLIENT_COMMAND = "mqclient.py" if IS_CHECKOUT else "raftnet"
CLIENT_NAME = CLIENT_COMMAND.removesuffix(".py")        # before each line that it says
CLUSTER_COMMAND = "python3 tools/localcluster.py" if IS_CHECKOUT else "raftnet cluster"
WEB_COMMAND = "python3 tools/dashboard.py" if IS_CHECKOUT else "raftnet web"
