"""The generated parts of the manual's reference, with one module for each page.

Each module has a function `part(name, previous)`, which returns the Markdown of the part with that
name. `previous` is the part's text in the page today. pages.py puts the parts into the pages, and
tools/reference.py is the command.
"""
