"""Every key that raftnet itself writes. reference/reserved-keys.md lists them for users.

A reserved key is `OWNER/FOLDER/NAME`, such as `mail/jobs/7`. The owner is a queue or an app, so
that tokens and shards treat the key like its owner. `kv delete --prefix` protects keys according to
this table, so spell a reserved key nowhere else.

A *job* is the work for one message, and has that message's id. A *workflow* is a job that stores
the results of its *steps*, so that it can resume. It may wait for *events*, and may start other
jobs, its *children*, with `gather`.
"""

import enum
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.limits import WireConfig

KEY_BYTES_MAX = WireConfig().queue_name_bytes_max


class Protection(enum.Enum):
    """When `kv delete --prefix` must keep a key."""

    NEVER = enum.auto()
    ALWAYS = enum.auto()  # the key exists for the sake of an unfinished job
    WHILE_NEEDED = enum.auto()  # until its job has ended, and a parent has read the result


class OwnKey(str):
    """A reserved key that raftnet has named itself. The client refuses to set the same name as a
    plain string, because that comes from a user's program (client/calls/keyguard.py)."""

    __slots__ = ()


class KeyFamily(NamedTuple):
    """All keys with the same purpose."""

    folder: str  # the text between the owner and the name, with its slashes
    name_pattern: str  # a regular expression
    protection: Protection

    def key(self, owner: str, name: int | str = "") -> str:
        """Return a key. Without a name, return the prefix of all of the owner's keys."""
        return OwnKey(f"{owner}{self.folder}{name}")

    @property
    def folder_bytes(self) -> bytes:
        return self.folder.encode()

    @property
    def pattern(self) -> str:
        """A regular expression for a whole key, with the groups `owner` and `name`."""
        escaped_folder = self.folder.replace(".", "[.]")
        return rf"(?s)(?P<owner>.+){escaped_folder}(?P<name>{self.name_pattern})"


_ID = "[0-9]+"
_ID_AND_SUBKEY = "[0-9]+(?:/.*)?"
DIGEST_LENGTH = 18  # so that a key fits beside the longest name of a job queue
_DIGEST = f"[A-Za-z0-9_-]{{{DIGEST_LENGTH}}}"
_HEX_8 = "[0-9a-f]{8}"

# The keys of one job. JobKeys returns their names.
RESULT = KeyFamily("/jobs/", _ID, Protection.WHILE_NEEDED)
DJANGO_RECORD = KeyFamily("/django/", _ID, Protection.WHILE_NEEDED)
PROGRESS = KeyFamily("/progress/", _ID, Protection.WHILE_NEEDED)
STEPS = KeyFamily("/steps/", _ID_AND_SUBKEY, Protection.ALWAYS)
EVENTS = KeyFamily("/events/", _ID_AND_SUBKEY, Protection.ALWAYS)
AWAITED = KeyFamily("/awaited/", _ID_AND_SUBKEY, Protection.ALWAYS)
STOP = KeyFamily("/stop/", _ID_AND_SUBKEY, Protection.ALWAYS)
STOPPED = KeyFamily("/stopped/", _ID_AND_SUBKEY, Protection.ALWAYS)
UNSTARTED = KeyFamily("/unstarted/", _ID, Protection.NEVER)

# The keys of one queue.
HELD = KeyFamily("/held/", "[0-9a-f]{20}", Protection.ALWAYS)
UNIQUE = KeyFamily("/unique/", _DIGEST, Protection.ALWAYS)
TICKS = KeyFamily("/ticks/", _DIGEST, Protection.ALWAYS)
TRACEBACKS = KeyFamily("/tracebacks/", _HEX_8, Protection.NEVER)
POOL_FIGURES = KeyFamily("/raftnet.pools/", _HEX_8, Protection.NEVER)
HISTORY = KeyFamily("/raftnet.history/", "[0-9a-f]{12}", Protection.NEVER)
IMPORT_POSITION = KeyFamily("/imported/", f"[0-9a-f]{{{DIGEST_LENGTH}}}", Protection.NEVER)
SQS_QUEUE = KeyFamily("/sqs", "", Protection.NEVER)
SQS_MOVES = KeyFamily("/sqs-moves", "", Protection.NEVER)

# The keys of one app.
DECLARED_SCHEDULES = KeyFamily("/schedules", "", Protection.NEVER)
RUNTIME_SCHEDULE = KeyFamily("/set/", _DIGEST, Protection.NEVER)

# The keys of Celery's transport and result backend. Their owner is "celery", after any prefix.
CELERY_RESULT = KeyFamily("/task-meta/", ".+", Protection.NEVER)
CELERY_GROUP = KeyFamily("/group-meta/", ".+", Protection.NEVER)
CELERY_CHORD = KeyFamily("/chord-state/", ".+", Protection.ALWAYS)
CELERY_REVOKED = KeyFamily("/revoked-tasks/", ".+", Protection.ALWAYS)
CELERY_BINDING = KeyFamily("/exchange-bindings/", ".+", Protection.NEVER)

# Collected from the definitions above, so that a new family cannot be forgotten.
FAMILIES = [value for value in globals().values() if isinstance(value, KeyFamily)]

# The families whose keys would replace or delete a user's key of the same name. The others have
# random or hashed names, belong to Celery, or leave a foreign value alone, as those of SQS do.
GUARDED = [
    *(family for family in FAMILIES if family.name_pattern in (_ID, _ID_AND_SUBKEY)),
    HISTORY,
    DECLARED_SCHEDULES,
]

# The families that refer to message ids, or to the work of one cluster. An export omits their keys.
NOT_EXPORTED = [
    *(family for family in FAMILIES if family.name_pattern in (_ID, _ID_AND_SUBKEY)),
    *(HELD, UNIQUE, TICKS, TRACEBACKS, POOL_FIGURES, HISTORY, IMPORT_POSITION, SQS_MOVES),
]

ZATT_PREFIX = b"zatt/"  # begins the keys of zatt's dictionary, which have no owner


class JobKeys(NamedTuple):
    """A job's queue and id, and the names of its keys."""

    queue: str
    id: int

    @property
    def result(self) -> str:
        """The key with the job's state, followed by its result or the reason for its failure."""
        return RESULT.key(self.queue, self.id)

    @property
    def django_record(self) -> str:
        """The key with the arguments, attempts and errors of a task of Django's backend."""
        return DJANGO_RECORD.key(self.queue, self.id)

    @property
    def progress(self) -> str:
        """The key with the newest value that the job has passed to `report`."""
        return PROGRESS.key(self.queue, self.id)

    @property
    def steps(self) -> str:
        """The key with a workflow's stored steps.

        Steps that are too big for one key are split into parts. This key then has the part count.
        """
        return STEPS.key(self.queue, self.id)

    @property
    def parts_prefix(self) -> str:
        """The prefix of the keys among which a workflow's steps are split if they are big."""
        return f"{self.steps}/p"

    def part(self, number: int) -> str:
        """Return the key of one part of a workflow's steps, which are split if they are big."""
        return OwnKey(f"{self.parts_prefix}{number}")

    def children_marker(self, delivery: int, number: int) -> str:
        """Return the key that marks the children of one gather as not yet started.

        The parent's delivery number and a serial `number` make the key unique.
        """
        return OwnKey(f"{self.steps}/{delivery}.{number}")

    @property
    def inbox(self) -> str:
        """The key with the events that the job waits for. Each new event changes its version."""
        return EVENTS.key(self.queue, self.id)

    @property
    def events_prefix(self) -> str:
        """The prefix of the keys of the job's events. Each key ends in its event's name."""
        return f"{self.inbox}/"

    def event(self, name: str) -> bytes:
        """Return the key of an event. Raises MalformedError if the name does not fit into a key."""
        prefix = self.events_prefix.encode(errors="surrogateescape")
        bytes_max = KEY_BYTES_MAX - len(prefix)
        if isinstance(name, str):
            encoded = name.encode(errors="ignore")
            is_valid_text = encoded.decode() == name  # false if a surrogate was dropped
            if 0 < len(encoded) <= bytes_max and is_valid_text:
                return prefix + encoded
        raise MalformedError(
            f"an event's name must be text of 1 to {bytes_max} bytes in UTF-8, not {name!r:.100}"
        )

    @property
    def awaited(self) -> str:
        """The key in which this job's parent asks to be woken when this job ends."""
        return AWAITED.key(self.queue, self.id)

    @property
    def stop(self) -> str:
        """The key with a request to cancel the job while it is running."""
        return STOP.key(self.queue, self.id)

    @property
    def stopped(self) -> str:
        """The key that records that the job was cancelled.

        A worker that has lost the job's lease learns the reason from it.
        """
        return STOPPED.key(self.queue, self.id)

    @property
    def unstarted(self) -> str:
        """The key that counts the deliveries to workers that could not start the job."""
        return UNSTARTED.key(self.queue, self.id)
