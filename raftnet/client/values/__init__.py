"""The values that calls take and return, and the checks of their arguments."""
