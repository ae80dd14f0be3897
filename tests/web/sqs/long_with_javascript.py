"""`python3 -m tests.web.sqs.long_with_javascript FOLDER`: runs with_javascript.mjs against a
secured cluster. FOLDER is the prefix into which npm has installed @aws-sdk/client-sqs and
sqs-consumer. The exit status is 1 if a step fails."""

import os
import subprocess
import sys

from raftnet.client import Client
from tests.support.secretfiles import secret_file
from tests.web.sqs.awsvariables import aws_variables
from tests.web.sqs.serving import Served

_PROGRAM = os.path.join(os.path.dirname(os.path.abspath(__file__)), "with_javascript.mjs")
_TIMEOUT_S = 300


def main():
    """Run the program with the credentials of a token for the prefix "shop-"."""
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with Served(1, secret=secret_file()) as served, Client(served.cluster.endpoint) as client:
        client.create_token("shop", prefix="shop-")
        environment = {"PATH": os.environ["PATH"]} | served.environment
        del environment["AWS_REGION"]  # the SDK needs it, so `token url` must print it
        environment |= aws_variables(served, "shop")
        return subprocess.run(
            ["node", _PROGRAM, os.path.abspath(sys.argv[1])],
            env=environment,
            timeout=_TIMEOUT_S,
            check=False,
        ).returncode


if __name__ == "__main__":
    sys.exit(main())
