"""Help with typing commands: Tab completion, alternative notations and hints about typos."""
