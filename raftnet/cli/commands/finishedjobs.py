"""The part of `inspect` that reads a queue's history of finished jobs.

With `work --history`, a worker pool stores a *record* of each job that it finishes. A search of
this *history* returns one page (`Found`) at a time. A page has the `matches`, and the cursor
`after` at which the search continues, or None at the end. Only the last page has the `period` that
the history covers.

`output.say` prints a line on stderr, and `output.last` is printed there after everything else.
"""

import argparse
import time
from collections.abc import Callable

from raftnet.cli.display.joblines import record_lines, step_lines
from raftnet.cli.exitstatus import DONE, NOTHING_THERE
from raftnet.cli.nextcommand import command_again
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.internal.running import perform
from raftnet.errors import RaftnetError
from raftnet.report.finishedjobs import (
    period_text,
    record_call,
    record_object,
    searched_text,
    step_rows,
)
from raftnet.report.jsonforms import Object
from raftnet.workers.activity.history.search import Cursor, Found, Match, Query, search

FINISHED = "finished"  # the value of --state
_PAGE_COUNT = 10_000  # a long listing is printed in parts of this size
_EXTRA_COUNT = 10  # the most finished jobs that a search among messages also shows


class FinishedJobs:
    """The finished jobs that the arguments of `inspect` select."""

    def __init__(self, client: Client, arguments: argparse.Namespace, output: Output) -> None:
        self._client = client
        self._arguments = arguments
        self._output = output
        self._query = Query(
            id=arguments.id or 0,
            find=arguments.find or "",
            group=arguments.group or "",
            call_of=record_call,
        )

    def print_listing(self) -> int:
        """Print the jobs as the result of `--state finished`, and return the exit status."""
        arguments = self._arguments
        output = self._output
        after = None
        if arguments.after is not None:
            after = Cursor.parse(arguments.after)
        json_list = output.json_list()
        printed_count = 0
        while True:
            remaining = arguments.count - printed_count  # `arguments.count` is the limit of -n
            page = self._search(min(remaining, _PAGE_COUNT), after)
            if output.as_json:
                json_list.add([_match_object(match) for match in page.matches])
            else:
                output.lines([*self._lines(page)])
            printed_count += len(page.matches)
            after = page.after
            if after is None or printed_count == arguments.count:
                break

        if output.as_json:
            json_list.end()
        # With --local, say up to which log index that node's data goes.
        output.read_at(arguments.local, self._client.read_index)
        if not printed_count:
            self._say_none_found(page)
        self._say_what_was_searched(page)
        self._advise_next_page(after)
        if not printed_count:
            return NOTHING_THERE
        return DONE

    def print_after_messages(
        self, print_lines: Callable[[list[str]], None], explains_absence: bool
    ) -> None:
        """Print the first few matching jobs with `print_lines`, below a listing of messages.

        An error only causes a warning. If no job matches and `explains_absence` is true, say how
        far back the history goes.
        """
        try:
            page = self._search(min(self._arguments.count, _EXTRA_COUNT), after=None)
        except RaftnetError as error:
            self._output.say(f"the history of finished jobs cannot be read: {error}")
            return
        if explains_absence and not page.matches:
            self._say_none_found(page)
        self._advise_next_page(page.after)
        print_lines([line.expandtabs() for line in self._lines(page)])
        self._say_what_was_searched(page)

    def _search(self, limit: int, after: Cursor | None) -> Found:
        """Read one page of at most `limit` matching jobs, starting after the cursor."""
        arguments = self._arguments
        page: Found = perform(
            self._client,
            lambda _: search(arguments.queue, self._query, limit, after, arguments.local),
        )
        return page

    def _lines(self, page: Found) -> list[str]:
        """Return the lines of the page's jobs. With --id, they include a workflow's steps."""
        lines = []
        for record, _ in page.matches:
            lines += record_lines(record, self._arguments.sent)
            if self._arguments.id is not None:
                lines += step_lines(step_rows(record), record.steps_omitted)
        return lines

    def _say_none_found(self, page: Found) -> None:
        """Say that no job matches, and which period the history covers."""
        period = period_text(page.period, time.time())
        self._output.say(
            f"no finished job found; the history of queue {self._arguments.queue!r} {period}"
        )

    def _say_what_was_searched(self, page: Found) -> None:
        """Warn that --find may have missed a job, because a record has only the body's start."""
        has_history = page.matches or page.period is not None
        if self._query.find and has_history:
            self._output.say(f"a search of finished jobs {searched_text(self._query.find)}")

    def _advise_next_page(self, after: Cursor | None) -> None:
        """End the output with the command for the next page, if there is one."""
        if after is not None and self._arguments.id is None:
            again = command_again(self._arguments, {"--state": FINISHED, "--after": str(after)})
            self._output.last = f"more finished jobs follow; for the next page, run: {again}"


def _match_object(match: Match) -> Object:
    """Return a finished job as the JSON object that --json prints."""
    record = match.record
    return record_object(record) | {
        "state": FINISHED,
        "steps": step_rows(record),
        "steps_omitted": record.steps_omitted,
        "cursor": str(match.cursor),
    }
