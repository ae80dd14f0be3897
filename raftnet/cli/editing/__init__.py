"""Help with typing commands: Tab completion, alternative notations and hints about typos.

unknownwords.py maps the words of other systems to commands.
"""
