"""Commands, results and limits as text for people. describe.py selects each operation's text."""
