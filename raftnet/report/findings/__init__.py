"""The findings of `why`, one file for each subject. ../why.py collects them.

kinds.py lists every kind of finding, with its level and its headline. findings.py has those about
single nodes.
"""
