"""The main function of a worker process: loads the user's function, and calls it for each message.

pool/spawning.py starts it. A plain function runs in the main thread, one job at a time, or in
other threads if the concurrency is above 1.

- runner.py: calls the user's function.
- asyncjobs.py: runs async and threaded jobs.
- template.py: forks the workers, with --preload.
- descriptors.py: finds the connections and files that forked workers would share.
- multiprocess.py: adapts `multiprocessing` to a worker.
"""

import contextlib
import os
import socket
import sys
from collections.abc import Callable

from raftnet.client.client import Client
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.lazyimports import finish_own_imports
from raftnet.client.core.unreachable import stay_silent
from raftnet.errors import MalformedError
from raftnet.workers import forwarding, functions
from raftnet.workers.application import Application, Servable
from raftnet.workers.channel import OTHER_VERSION, VERSION, Channel, Described, Loaded, Startup
from raftnet.workers.functions import Function
from raftnet.workers.job.outages import WorkerClient
from raftnet.workers.reloading import report_imports
from raftnet.workers.worker import deploying, isolation, multiprocess
from raftnet.workers.worker.runner import Runner


def main() -> None:
    """Run jobs until the pool closes the channel."""
    _run(descriptor=take_arguments(), wait_for_pool_death=isolation.take_stdin())


def take_arguments() -> int:
    """Apply the command-line arguments of a new interpreter, and return the channel's descriptor.

    The first command-line argument is the descriptor of the channel's socket. An optional second
    argument is the descriptor of multiprocessing's resource tracker in the pool's program.
    """
    if len(sys.argv) > 2:
        multiprocess.share_tracker(int(sys.argv[2]))
    return int(sys.argv[1])


def main_if_frozen(channel_socket: socket.socket) -> None:
    """Run jobs in a process that multiprocessing has started.

    A program that is packed into an executable has no other way to start a worker.
    """
    _run(descriptor=channel_socket.detach(), wait_for_pool_death=isolation.leave_parent())


def _run(descriptor: int, wait_for_pool_death: Callable[[], object]) -> None:
    """Set up this process, open the channel on `descriptor`, and serve the pool until it closes."""
    isolation.isolate(wait_for_pool_death)
    channel = Channel(descriptor)
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=channel.close)
    with contextlib.closing(channel), contextlib.suppress(ConnectionError):
        startup = channel.receive()
        function = load(channel, startup)
        if function is not None:
            serve(channel, startup, function)


def load(channel: Channel, startup: Startup) -> Function | None:
    """Load the user's code and return its function, or tell the pool why it cannot be loaded."""
    if startup.version != VERSION:
        channel.send(Loaded(error=OTHER_VERSION))
        return None
    finish_own_imports()  # before --reload hooks into imports, or gevent patches modules
    forwarding.forward(channel, root_level=startup.log_levels[""])
    if startup.reports_imports:
        report_imports(channel)

    try:
        function = _import_function(startup)
        functions.check_signature(function)
        if isinstance(function, Servable):
            functions.prepare(function._as_application())
    except MalformedError as error:
        channel.send(Loaded(error=str(error)))
        return None
    return function


def serve(channel: Channel, startup: Startup, function: Function) -> None:
    """Connect to the cluster, and run jobs until the pool closes the channel."""
    app = function._as_application() if isinstance(function, Servable) else None
    endpoint = startup.endpoint
    if startup.is_first:  # the pool answers with the cluster that it has chosen
        try:
            channel.send(_describe_app(app, endpoint))
        except MalformedError as error:
            channel.send(Loaded(error=str(error)))
            return
        endpoint = channel.receive()
    forwarding.adopt_levels(startup.log_levels)

    client_class = Client if app is None else WorkerClient
    with client_class(endpoint, startup.timeout_s, nobody=stay_silent) as client:
        if app is not None:
            app.attach(client)
        if startup.is_first:
            deploying.deploy(app, channel)
        with contextlib.closing(Runner(channel, client, app or function, startup)) as runner:
            runner.run()


def _import_function(startup: Startup) -> Function:
    """Import the main program, call the setup function, and return the job's function.

    The setup must run before the module of the job's function is imported. So the usual order is:
    main program, setup, the function's module. If the function is in the main program and the setup
    is not, the setup comes first.
    """
    sys.argv = startup.program.argv
    pending_setup = startup.setup
    if (
        pending_setup is not None
        and functions.is_in_main(startup.function)
        and not functions.is_in_main(pending_setup)
    ):
        functions.call_setup(pending_setup)
        pending_setup = None

    advice = ""
    if not startup.setup:
        advice = functions.SETUP_ADVICE
    functions.import_main(startup.program, advice, needed=[startup.function, startup.setup])
    if pending_setup is not None:
        functions.call_setup(pending_setup)
    return functions.unpack(startup.function, advice)


def _describe_app(app: Application | None, pool_endpoint: Endpoint | None) -> Described:
    """Return the app's queues, and also the app's cluster if the pool has not been given one."""
    if app is None:
        return Described(queues=[], endpoint=None)
    # Convert each name to a plain str. Unpickling a subclass, such as the member of an enum, would
    # import the user's code in the pool.
    queues = [str.__str__(queue) for queue in app.queues]
    if pool_endpoint:
        return Described(queues, endpoint=None)
    return Described(queues, app.endpoint)
