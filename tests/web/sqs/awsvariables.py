"""The credentials of an SDK, obtained as a user obtains them."""

from tests.support import launch
from tests.support.secretfiles import secret_file


def aws_variables(served, token):
    """Return what `raftnet token url TOKEN --aws ENDPOINT` prints, as a dict. `served` must have
    the secret `secret_file()`."""
    done = launch.mqclient(
        served.cluster.addresses,
        "token",
        "url",
        token,
        "--aws",
        served.url,
        "--secret",
        secret_file(),
    )
    assert done.returncode == 0, done.stderr
    return dict(line.split("=", 1) for line in done.stdout.splitlines())
