"""Runs the steps and waits of an async task, whose branches may run in parallel.

These modules import asyncio, which is slow to load, so a program that only enqueues never imports
them.
"""
