"""Access control: tokens and their callers, and the checks against cross-site requests."""
