"""Joins the commands of concurrent requests (docs/internals/web.md, Joined requests)."""
