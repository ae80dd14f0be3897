"""`kv delete --prefix`: deletes many keys, except those that unfinished jobs need.

A first pass counts the keys, and notes the newest version among each queue's results. Then the
stored steps are searched for children whose results no gather has read. A parent stores the ids
before its children start, so that search covers all results up to the noted versions. The second
pass keeps any newer result.
"""

import functools
import re
import sys
from collections.abc import Iterator
from itertools import islice, takewhile
from typing import NamedTuple

from raftnet.cli.exitstatus import DONE, NOTHING_THERE, REFUSED
from raftnet.cli.output import Output
from raftnet.client.calls import stepreader
from raftnet.client.client import Client
from raftnet.client.running import perform
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.messages import KeyItem
from raftnet.errors import MalformedError, NoAnswerError, StateRefusedError
from raftnet.report.queuefindings import counted, shown_name
from raftnet.wire import reservedkeys
from raftnet.wire.commands import Status
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX, PENDING
from raftnet.wire.reservedkeys import JobKeys, KeyFamily, Protection

SLICE = 500  # keys in one transaction
_Listed = tuple[bytes, int, bytes]  # key, version and value


class _Reserved(NamedTuple):
    """The parts of a reserved key."""

    family: KeyFamily
    queue: bytes
    name: bytes


@functools.cache
def _patterns(protection: Protection) -> list[tuple[KeyFamily, re.Pattern[bytes]]]:
    return [
        (family, re.compile(family.pattern.encode()))
        for family in reservedkeys.FAMILIES
        if family.protection is protection
    ]


def _parse(key: bytes, protection: Protection) -> _Reserved | None:
    """Return the parts of the key, if it is a reserved key with this protection."""
    for family, pattern in _patterns(protection):
        if match := pattern.fullmatch(key):
            return _Reserved(family, match["owner"], match["name"])
    return None


class Deletion:
    """One run of the command. With `force`, no key is protected."""

    def __init__(self, client: Client, prefix: bytes, force: bool) -> None:
        self.found = self.deleted = self.kept = 0
        self._client, self._prefix, self._force = client, prefix, force
        self._last = b""
        self._newest: dict[bytes, int] = {}  # by queue
        self._unread: set[bytes] = set()
        self._pending_of = functools.lru_cache(8)(self._read_pending)

    def count(self) -> None:
        for key, version, _ in self._client.kv_list(self._prefix):
            self.found, self._last = self.found + 1, key
            if not self._force and (result := _parse(key, Protection.WHILE_NEEDED)):
                self._newest[result.queue] = max(version, self._newest.get(result.queue, 0))

    def run(self) -> None:
        try:
            self._unread = set(_unread_results(self._client) if self._newest else ())
        except NoAnswerError as error:
            raise NoAnswerError(
                "nothing was deleted, because the waiting workflows cannot be "
                f"read: {error.problem or error}",
                True,
            ) from None
        listed = takewhile(lambda item: item[0] <= self._last, self._client.kv_list(self._prefix))
        while some := list(islice(self._unprotected(listed), SLICE)):
            by_shard: dict[int, list[tuple[bytes, int]]] = {}
            for key, version in some:
                by_shard.setdefault(self._client.shard_of(key), []).append((key, version))
            for keys in by_shard.values():
                self._delete(keys)

    def _unprotected(self, listed: Iterator[_Listed]) -> Iterator[tuple[bytes, int]]:
        for key, version, value in listed:
            if self._force or not self._is_needed(key, version, value):
                yield key, version
            else:
                self.kept += 1

    def _is_needed(self, key: bytes, version: int, value: bytes) -> bool:
        if _parse(key, Protection.ALWAYS):
            return True
        result = _parse(key, Protection.WHILE_NEEDED)
        if result is None:
            return False
        if version > self._newest.get(result.queue, 0) or key in self._unread:
            return True
        if result.family is reservedkeys.RESULT:
            return value == PENDING
        return result.name in self._pending_of(result.queue)

    def _read_pending(self, queue: bytes) -> set[bytes]:
        """Return the ids of a queue's pending jobs."""
        prefix = queue + reservedkeys.RESULT.folder_bytes
        return {
            key.rpartition(b"/")[2]
            for key, _, value in self._client.kv_list(prefix)
            if value == PENDING
        }

    def _delete(self, keys: list[tuple[bytes, int]]) -> None:
        """Delete the keys that have not changed. A redrive can make a result pending again."""
        try:
            self._client.execute(
                [{"delete": key} for key, _ in keys],
                [{"kv": key, "version": version} for key, version in keys],
            )
            self.deleted += len(keys)
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise
            if half := len(keys) // 2:
                self._delete(keys[half:])  # first, because the others may be expiring
                self._delete(keys[:half])
            else:
                self.kept += self._client.kv_get(keys[0][0]) is not None


def _unread_results(client: Client) -> Iterator[bytes]:
    """Yield the result keys that workflows have yet to read, also those of dead letters."""
    names = {to_bytes(name).removesuffix(b".dead") for name, _ in client.queues()}
    for name in names:
        if len(name) <= JOB_QUEUE_BYTES_MAX:
            yield from _unread_results_of(client, name.decode(errors="surrogateescape"))


def _unread_results_of(client: Client, queue: str) -> Iterator[bytes]:
    prefix = to_bytes(reservedkeys.STEPS.key(queue))
    for key, version, value in client.kv_list(prefix):
        id = key.removeprefix(prefix)
        if not id.isdigit():  # a part or a marker
            continue
        read = stepreader.read_unread_children(JobKeys(queue, int(id)), KeyItem(version, 0, value))
        for child in perform(client, lambda _: read):  # noqa: B023  # called at once
            yield to_bytes(child.result)


def delete_prefix(
    client: Client, prefix: bytes, is_confirmed: bool, force: bool, output: Output
) -> int:
    """Ask, delete, and print the number of deleted keys."""
    if not (is_confirmed or sys.stdin and sys.stdin.isatty() and output.stderr.isatty()):
        raise MalformedError("--prefix needs a confirmation: run it in a terminal, or add --yes")
    deletion = Deletion(client, prefix, force)
    output.count("keys found", lambda: deletion.found)
    deletion.count()
    if (
        deletion.found
        and not is_confirmed
        and not _confirms(
            f"Delete {counted(deletion.found, 'key')} with the prefix {shown_name(prefix, 1024)}, "
            f"{'including' if force else 'except'} any that unfinished jobs need?",
            output,
        )
    ):
        output.say("nothing was deleted")
        return REFUSED
    output.count(f"of {deletion.found:,} keys deleted", lambda: deletion.deleted)
    try:
        deletion.run()
    except BaseException as error:
        client.forget_token()  # the command cannot be resumed, but it can be repeated
        if isinstance(error, NoAnswerError):
            error.resume = None
        if deletion.deleted:
            output.say(
                f"stopped after {counted(deletion.deleted, 'key')}: run the command again "
                "to delete the rest"
            )
        raise
    client.forget_token()
    if output.as_json:
        output.document({"deleted": deletion.deleted, "kept": deletion.kept})
    else:
        output.line(str(deletion.deleted))
    if deletion.kept:
        output.say(
            f"kept {counted(deletion.kept, 'key')} that changed meanwhile"
            + ("" if force else ", or that unfinished jobs may need")
        )
    return DONE if deletion.deleted else NOTHING_THERE


def _confirms(question: str, output: Output) -> bool:
    output.count("", None)
    output.hide()
    print(question, "[y/N] ", end="", file=output.stderr, flush=True)
    return sys.stdin.buffer.readline().strip().lower() in (b"y", b"yes")
