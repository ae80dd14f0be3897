"""Application: a set of tasks that a worker pool serves in place of one function."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

from raftnet.client.core.endpoint import Endpoint
from raftnet.client.values.receipts import LeasedMessage
from raftnet.workers.attempts import Policy


class Application(ABC):
    """The methods that a worker process calls. raftnet.tasks.taskset implements them."""

    # Set by the worker. It returns the process's event loop, which is needed to run a coroutine
    # that a plain task has returned.
    event_loop: Callable[[], Any] | None = None

    @property
    @abstractmethod
    def queues(self) -> list[str]:
        """The queues that a pool serves by default."""

    @property
    @abstractmethod
    def endpoint(self) -> Endpoint | None:
        """The cluster that the app's code names, or None. Raises MalformedError if invalid."""

    def prepare(self) -> None:
        """Import the modules that declare tasks. Each worker process calls this first."""

    def preload(self) -> None:
        """Import the modules that jobs will need. The template of `--preload` calls this."""

    def note_aborted(self, task: str, id: int, queue: str, attempt: int, reason: str) -> None:
        """Report an attempt that a crash or a time limit has ended. This raises no exception."""

    @abstractmethod
    def attach(self, client: Any) -> None:
        """Use this Client from now on. Each worker process calls this before its first job."""

    @abstractmethod
    def deploy(self) -> None:
        """Apply the settings and schedules that the code declares. Raises RaftnetError."""

    @abstractmethod
    def describe(self, message: LeasedMessage) -> tuple[str, Policy]:
        """Return the name of a message's task ("" if it has none), and the task's Policy.

        This raises no exception, and runs none of the user's code.
        """

    @abstractmethod
    def __call__(self, message: LeasedMessage) -> object:
        """Run a message's task in this thread. For an async task, return a coroutine."""

    @abstractmethod
    async def run_async(self, message: LeasedMessage) -> object:
        """Run a message's task: an async task in the event loop, a plain task in a thread."""


class Servable(ABC):
    """The base class of raftnet.tasks.App, which keeps the methods above from its users."""

    @abstractmethod
    def _as_application(self) -> Application:
        """Return the object through which a worker serves this app. It works only as long as the
        caller keeps the app."""
