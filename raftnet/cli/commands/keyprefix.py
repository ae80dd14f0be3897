"""`kv delete --prefix`: deletes many keys, except those that unfinished jobs need.

A *reserved* key is one that raftnet writes itself. Its *family* is its purpose, and its
*protection* says whether this command must keep it. The stored steps of a workflow are kept ALWAYS.
A job's result, progress report and Django record, all called *results* here, are kept WHILE_NEEDED:
until the job has ended, and until a workflow that started it as a *child* has read the result.

The command works in three stages:

1. Count the keys, and note the newest key version among each queue's results.
2. Search the workflows' steps for children whose results are still unread. A workflow stores its
   children's ids before they start, so this search knows about every result that stage 1 has seen.
3. Delete the keys that are not needed. A result with a newer version than stage 1 noted is kept,
   because stage 2 may have missed it.
"""

import functools
import re
import sys
from collections.abc import Iterator
from itertools import batched, takewhile
from typing import NamedTuple

from raftnet.cli.exitstatus import DONE, NOTHING_THERE, REFUSED
from raftnet.cli.output import Output
from raftnet.client.calls import stepreader
from raftnet.client.client import Client
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.messages import KeyItem
from raftnet.errors import MalformedError, NoAnswerError, StateRefusedError
from raftnet.report.words import counted, shown_name
from raftnet.wire import reservedkeys
from raftnet.wire.commands import Status
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX, PENDING
from raftnet.wire.reservedkeys import JobKeys, KeyFamily, Protection

SLICE = 500  # keys in one transaction
_Listed = tuple[bytes, int, bytes]  # key, version and value


class _Reserved(NamedTuple):
    """The parts of a reserved key. In `mail/jobs/17`, the queue is `mail` and the name is `17`."""

    family: KeyFamily
    queue: bytes
    name: bytes


@functools.cache
def _patterns(protection: Protection) -> list[tuple[KeyFamily, re.Pattern[bytes]]]:
    """Return each key family with this protection, and the pattern that matches its keys."""
    return [
        (family, re.compile(family.pattern.encode()))
        for family in reservedkeys.FAMILIES
        if family.protection is protection
    ]


def _parse(key: bytes, protection: Protection) -> _Reserved | None:
    """Return the parts of a reserved key with this protection, or None for any other key.

    A reserved key is OWNER/FOLDER/NAME. In `mail/jobs/17`, the owner is the queue `mail`, and the
    name is the job's id.
    """
    for family, pattern in _patterns(protection):
        match = pattern.fullmatch(key)
        if match:
            return _Reserved(family, queue=match["owner"], name=match["name"])
    return None


class Deletion:
    """One run of the command: call `count`, then `run`. With `force`, no key is protected."""

    def __init__(self, client: Client, prefix: bytes, force: bool) -> None:
        self.found = self.deleted = self.kept = 0  # numbers of keys
        self._client = client
        self._prefix = prefix
        self._force = force
        self._last_counted_key = b""
        self._newest_versions: dict[bytes, int] = {}  # of the counted result keys, by queue
        self._unread_keys: set[bytes] = set()  # the results that workflows have yet to read
        self._pending_ids = functools.lru_cache(maxsize=8)(self._read_pending_ids)

    def count(self) -> None:
        """Stage 1: count the keys, and note the newest version among each queue's results."""
        for key, version, _ in self._client.kv_list(self._prefix):
            self.found += 1
            self._last_counted_key = key
            if self._force:
                continue
            result = _parse(key, Protection.WHILE_NEEDED)
            if result:
                newest = self._newest_versions.get(result.queue, 0)
                self._newest_versions[result.queue] = max(version, newest)

    def run(self) -> None:
        """Stages 2 and 3: find the unread results, and delete the keys that are not needed.

        The deletion ends at the last key that `count` has seen. One transaction deletes at most
        SLICE keys, which must all be in the same shard.
        """
        try:
            if self._newest_versions:  # there are results, which workflows may still wait to read
                self._unread_keys = set(_unread_results(self._client))
        except NoAnswerError as error:
            raise NoAnswerError(
                "nothing was deleted, because the waiting workflows cannot be "
                f"read: {error.problem or error}",
                known=True,  # it is certain that nothing was changed
            ) from None

        def was_counted(item: _Listed) -> bool:
            key, _, _ = item
            return key <= self._last_counted_key

        listed = takewhile(was_counted, self._client.kv_list(self._prefix))
        deletable = self._unprotected(listed)
        for batch in batched(deletable, SLICE):
            by_shard: dict[int, list[tuple[bytes, int]]] = {}
            for key, version in batch:
                by_shard.setdefault(self._client.shard_of(key), []).append((key, version))
            for keys in by_shard.values():
                self._delete(keys)

    def _unprotected(self, listed: Iterator[_Listed]) -> Iterator[tuple[bytes, int]]:
        """Yield each key that may be deleted, with its version. Count the others as kept."""
        for key, version, value in listed:
            if self._force or not self._is_needed(key, version, value):
                yield key, version
            else:
                self.kept += 1

    def _is_needed(self, key: bytes, version: int, value: bytes) -> bool:
        """Return whether an unfinished job may still need the key."""
        if _parse(key, Protection.ALWAYS):
            return True
        result = _parse(key, Protection.WHILE_NEEDED)
        if result is None:
            return False
        was_written_after_stage_1 = version > self._newest_versions.get(result.queue, 0)
        if was_written_after_stage_1 or key in self._unread_keys:
            return True
        if result.family is reservedkeys.RESULT:
            return value == PENDING  # the placeholder that stands there until the job ends
        # A progress report or a Django record. The key's `name` is the id of its job.
        return result.name in self._pending_ids(result.queue)

    def _read_pending_ids(self, queue: bytes) -> set[bytes]:
        """Return the ids of a queue's unfinished jobs, whose result keys still hold PENDING."""
        # A result key has the form QUEUE/jobs/ID.
        prefix = queue + reservedkeys.RESULT.folder_bytes
        return {
            key.rpartition(b"/")[2]
            for key, _, value in self._client.kv_list(prefix)
            if value == PENDING
        }

    def _delete(self, keys: list[tuple[bytes, int]]) -> None:
        """Delete each key that still has the given version.

        A redrive can make a result pending again, and that key must stay. If a key has changed or
        expired, the transaction fails, and each half is tried separately until that key is alone.
        """
        try:
            self._client.execute(  # a transaction: the operations, and then their conditions
                [{"delete": key} for key, _ in keys],
                [{"kv": key, "version": version} for key, version in keys],
            )
            self.deleted += len(keys)
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise
            half = len(keys) // 2
            if half:
                # Start with the later keys, because the earlier ones may be expiring.
                self._delete(keys[half:])
                self._delete(keys[:half])
            else:  # this one key has changed; it counts as kept unless it no longer exists
                changed_key, _ = keys[0]
                if self._client.kv_get(changed_key) is not None:
                    self.kept += 1


def _unread_results(client: Client) -> Iterator[bytes]:
    """Yield the result keys that workflows have yet to read, in all queues.

    This includes workflows that are dead letters. Their messages are in the queue NAME.dead, but
    their steps are still stored under NAME.
    """
    names = {to_bytes(name).removesuffix(b".dead") for name, _ in client.queues()}
    for name in names:
        if len(name) <= JOB_QUEUE_BYTES_MAX:  # a queue with a longer name cannot have jobs
            yield from _unread_results_of(client, name.decode(errors="surrogateescape"))


def _unread_results_of(client: Client, queue: str) -> Iterator[bytes]:
    """Yield the result keys of the children that this queue's workflows have yet to read."""
    prefix = to_bytes(reservedkeys.STEPS.key(queue))
    for key, version, value in client.kv_list(prefix):
        job_id = key.removeprefix(prefix)
        # Each workflow has one key QUEUE/steps/ID. Skip its other keys, QUEUE/steps/ID/...
        if not job_id.isdigit():
            continue
        job = JobKeys(queue, int(job_id))
        steps_item = KeyItem(version, 0, value)  # the 0 is the expiry time, which is not used
        operation = stepreader.read_unread_children(job, steps_item)  # `perform` runs it
        for child in perform(client, lambda _: operation):  # noqa: B023  # called at once
            yield to_bytes(child.result)


def delete_prefix(
    client: Client, prefix: bytes, is_confirmed: bool, force: bool, output: Output
) -> int:
    """Delete the keys with this prefix, print their number, and return the exit status.

    Ask the user first, unless `is_confirmed` (--yes). With `force`, also delete protected keys.
    """
    if not is_confirmed:
        can_ask = sys.stdin and sys.stdin.isatty() and output.stderr.isatty()
        if not can_ask:
            raise MalformedError(
                "--prefix needs a confirmation: run it in a terminal, or add --yes"
            )
    deletion = Deletion(client, prefix, force)
    show_progress = output.count  # shows a number and its label on a terminal
    show_progress("keys found", lambda: deletion.found)
    deletion.count()
    if deletion.found and not is_confirmed:
        question = _question(deletion.found, prefix, force)
        if not _user_confirms(question, output):
            output.say("nothing was deleted")
            return REFUSED

    show_progress(f"of {deletion.found:,} keys deleted", lambda: deletion.deleted)
    try:
        deletion.run()
    except BaseException as error:
        # This command can be repeated, but not resumed. So forget the *resume token*, the id of the
        # last request, with which an error or Ctrl-C would advise --resume.
        client.forget_token()
        if isinstance(error, NoAnswerError):
            error.resume = None
        if deletion.deleted:
            output.say(
                f"stopped after {counted(deletion.deleted, 'key')}: run the command again "
                "to delete the rest"
            )
        raise
    client.forget_token()  # after a success, there is nothing to resume either

    if output.as_json:
        output.document({"deleted": deletion.deleted, "kept": deletion.kept})
    else:
        output.line(str(deletion.deleted))
    if deletion.kept:
        note = f"kept {counted(deletion.kept, 'key')} that changed meanwhile"
        if not force:
            note += ", or that unfinished jobs may need"
        output.say(note)
    if not deletion.deleted:
        return NOTHING_THERE
    return DONE


def _question(key_count: int, prefix: bytes, force: bool) -> str:
    """Return the question that the user must confirm before the keys are deleted.

    With `force` (--force), even the keys that unfinished jobs need are deleted.
    """
    preposition = "except"
    if force:
        preposition = "including"
    return (
        f"Delete {counted(key_count, 'key')} with the prefix {shown_name(prefix, 1024)}, "
        f"{preposition} any that unfinished jobs need?"
    )


def _user_confirms(question: str, output: Output) -> bool:
    """Ask the question on stderr, and return whether the user answers yes."""
    # Remove the progress line, which would be in the way of the question.
    output.count("", None)
    output.hide()
    print(question, "[y/N] ", end="", file=output.stderr, flush=True)
    answer = sys.stdin.buffer.readline().strip().lower()
    return answer in (b"y", b"yes")
