"""The memory and disk space that the nodes have left, and the refusal of writes that do not fit."""
