"""The credentials of an SDK, obtained as a user obtains them."""

import os
import subprocess
import sys

from tests.support.secretfiles import secret_file
from tools.processes import ROOT, own_environment


def aws_variables(served, token):
    """Return what `raftnet token url TOKEN --aws ENDPOINT` prints, as a dict. `served` must have
    the secret `secret_file()`."""
    printed = subprocess.run(
        [sys.executable, os.path.join(ROOT, "mqclient.py"), "token", "url", token,
         "--aws", served.url, "-s", ",".join(served.cluster.addresses), "--secret", secret_file()],
        env=own_environment(), stdout=subprocess.PIPE, text=True, timeout=60, check=True).stdout
    return dict(line.split("=", 1) for line in printed.splitlines())
