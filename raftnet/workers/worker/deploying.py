"""Applies an app's settings and schedules, in the first worker process of a pool.

The first attempt ends before any job starts. If it fails because of an outage, a thread repeats
it while the jobs run, so that one unreachable shard does not stop the queues of the other shards.
"""

import logging
import time

from raftnet.client.calls.retrying import PAUSE_S_MAX, PAUSE_S_MIN, is_transient
from raftnet.client.core.logs import NAME
from raftnet.errors import NoAnswerError, RaftnetError, RefusedError
from raftnet.workers.application import Application
from raftnet.workers.channel import Channel, Deployed
from raftnet.workers.worker.isolation import start_thread


def deploy(app: Application | None, channel: Channel, pause_s: float = 0.0) -> None:
    """Wait for `pause_s`, apply the app's settings and schedules, and send Deployed to the pool.

    After a transient error, send nothing, and call this again in a new thread with a longer pause.
    `app` is None if the pool serves a function, which has nothing to apply.
    """
    time.sleep(pause_s)
    try:
        if app is not None:
            app.deploy()
    except RaftnetError as error:
        text = f"cannot apply the app's settings and schedules: {error}"
        if isinstance(error, NoAnswerError | RefusedError) and is_transient(error):
            logging.getLogger(NAME).warning("%s; retrying in the background", text)
            start_thread(deploy, (app, channel, _next_pause_s(pause_s)))
        else:
            channel.send(Deployed(error=text))
    else:
        channel.send(Deployed())


def _next_pause_s(pause_s: float) -> float:
    if pause_s == 0:
        return PAUSE_S_MIN
    return min(2 * pause_s, PAUSE_S_MAX)
