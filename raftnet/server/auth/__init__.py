"""A node with a secret: the option --secret, and each connection until it is authenticated."""
