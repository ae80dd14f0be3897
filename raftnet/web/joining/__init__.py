"""Joins the commands of concurrent requests (design.md, Joined requests)."""
