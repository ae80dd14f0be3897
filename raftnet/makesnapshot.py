"""Makes a snapshot for nodes of commit ea093b1, which start this module from their own folder.

Such a node may still be running when a newer version is put into that folder. The request that it
sends to this process has the format that snapshotchild.py reads.
"""

from raftnet.server.snapshotchild import main

if __name__ == "__main__":
    main()
