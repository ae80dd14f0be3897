"""The leader's part of schedules: proposing the ticks that are due, and reporting stuck ones."""
