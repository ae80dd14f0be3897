"""The handlers of commands (handlers.py), one file per topic, and the rules that they share.

They get the Executor, and change contents/ through it. The commands of a move are in sharding/.
"""
