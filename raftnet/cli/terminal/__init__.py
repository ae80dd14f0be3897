"""The terminal: text widths, the progress line and Ctrl-C."""
