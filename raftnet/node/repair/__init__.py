"""The repair of damaged pages (files.md, Damaged pages).

    repair.py       the steps of a running node's repair
    fetcher.py      asks the other members for bodies or a snapshot
    donor.py        answers those requests, also on a node that is damaged itself
    alone.py        the start of a damaged node that is the only member
"""
