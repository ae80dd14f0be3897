"""Real nodes that join, return, move, are copied, emptied, replaced and removed, with the line that
the operator sees.
"""
