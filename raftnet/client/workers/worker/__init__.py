"""The main function of a worker process: loads the user's function, and calls it for each message.

pool/spawning.py starts it. A plain function runs in the main thread, one job at a time, or in
other threads if the concurrency is above 1.
"""

import contextlib
import os
import socket
import sys
from collections.abc import Callable

from raftnet.client.client import Client
from raftnet.client.core.unreachable import stay_silent
from raftnet.client.workers import forwarding, functions
from raftnet.client.workers.application import Application
from raftnet.client.workers.channel import Channel, Described, Loaded, Startup
from raftnet.client.workers.functions import Function
from raftnet.client.workers.outages import WorkerClient
from raftnet.client.workers.reloading import report_imports
from raftnet.client.workers.worker import deploying, isolation
from raftnet.client.workers.worker.runner import Runner
from raftnet.errors import MalformedError


def main() -> None:
    """Run jobs until the pool closes the socket whose descriptor is the first argument. An
    optional second argument is the descriptor of the program's resource tracker."""
    if len(sys.argv) > 2:
        from multiprocessing import resource_tracker
        resource_tracker._resource_tracker._fd = int(sys.argv[2])   # type: ignore[attr-defined]
    _run(int(sys.argv[1]), isolation.take_stdin())


def main_if_frozen(theirs: socket.socket) -> None:
    """Run jobs in a process that multiprocessing has started."""
    _run(theirs.detach(), isolation.leave_parent())


def _run(descriptor: int, wait_for_pool: Callable[[], object]) -> None:
    isolation.isolate(wait_for_pool)
    channel = Channel(descriptor)
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=channel.close)
    with contextlib.closing(channel), contextlib.suppress(ConnectionError):
        _serve(channel, next(iter(channel)))


def _serve(channel: Channel, startup: Startup) -> None:
    if startup.log_levels is not None:
        forwarding.forward(channel, startup.log_levels[""])
    if startup.reports_imports:
        report_imports(channel)
    try:
        function = _load(startup)
        functions.check_signature(function)
        app = function if isinstance(function, Application) else None
        if app is not None:
            functions.prepare(app)
        endpoint = startup.endpoint
        if startup.is_first:
            channel.send(Described([], None) if app is None else Described(
                list(map(str.__str__, app.queues)), None if endpoint else app.endpoint))
            endpoint = next(iter(channel))
    except MalformedError as error:
        channel.send(Loaded(str(error)))
        return
    forwarding.adopt(startup.log_levels or {})
    client_class = Client if app is None else WorkerClient
    with client_class(endpoint, startup.timeout_s, nobody=stay_silent) as client:
        if app is not None:
            app.attach(client)
        if startup.is_first:
            deploying.deploy(app, channel)
        with contextlib.closing(Runner(channel, client, function, startup)) as runner:
            runner.run()


def _load(startup: Startup) -> Function:
    """Import the main program, call the setup function, and return the job's function."""
    function, setup, program = startup.function, startup.setup, startup.program
    sys.argv = program.argv
    if setup is not None and functions.is_in_main(function) and not functions.is_in_main(setup):
        functions.call_setup(setup)
        setup = None
    advice = "" if startup.setup else functions.SETUP_ADVICE
    functions.import_main(program, advice, [startup.function, startup.setup])
    if setup is not None:
        functions.call_setup(setup)
    return functions.unpack(function, advice)
