"""Authorization: the rights of each connection, and which frames and names a token may use."""
