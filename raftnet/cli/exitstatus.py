"""The exit statuses of the command line."""

DONE = 0
REFUSED = 1  # the reason is on stderr
WRONG_ARGUMENTS = 2
NOTHING_THERE = 3
NO_ANSWER = 4  # the cluster did not reply within the timeout
INTERRUPTED = 130  # as shells report SIGINT
PIPE_CLOSED = 141  # as shells report SIGPIPE
