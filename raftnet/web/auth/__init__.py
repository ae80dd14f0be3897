"""Who may send a request: tokens and their callers, and the checks against cross-site requests."""
