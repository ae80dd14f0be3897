"""The secret file, TLS, tokens and rights, from single parts to whole clusters."""
