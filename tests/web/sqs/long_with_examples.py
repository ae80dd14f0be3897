"""The boto3 and JavaScript examples of switching/sqs.md, as printed, on the quick start's cluster.

    NPM_PREFIX=FOLDER python -m unittest tests.web.sqs.long_with_examples

Python needs boto3, and FOLDER/node_modules needs @aws-sdk/client-sqs.
long_with_celery.py runs sqstasks.py.
"""

import os
import unittest
from pathlib import Path
from unittest import mock

from tests.project.documents.terminal import Terminal
from tests.support import blocks
from tests.support.blocks import Step
from tests.web.sqs.serving import SDK_ENVIRONMENT

PAGE = "raftnet/docs/switching/sqs.md"
# The page itself must set the credentials, the region and the endpoint.
ISOLATION = {
    name: value
    for name, value in SDK_ENVIRONMENT.items()
    if not name.endswith(("_KEY", "_KEY_ID", "_REGION"))
}


class Examples(unittest.TestCase):
    def test_they_print_what_the_page_shows(self):
        variables, *examples = (
            block for block in blocks.read(PAGE) if not block.text.startswith("# sqstasks.py")
        )
        self.assertEqual(
            [block.language for block in examples],
            [blocks.PYTHON, blocks.SCRIPT, blocks.PYTHON, blocks.PYTHON],
        )
        # Without these, an SDK would look for AWS.
        self.assertRegex(
            variables.text,
            "^export AWS_ACCESS_KEY_ID=.+ AWS_SECRET_ACCESS_KEY=.+ "
            "AWS_DEFAULT_REGION=.+ AWS_ENDPOINT_URL=http://localhost:",
        )
        modules = Path(os.environ["NPM_PREFIX"], "node_modules").resolve(strict=True)
        others = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        with mock.patch.dict(os.environ, others | ISOLATION, clear=True), Terminal() as terminal:
            Path(terminal.folder, modules.name).symlink_to(modules)
            terminal.take(Step("raftnet cluster", None), PAGE)
            terminal.read(variables)
            for block in examples:
                if block.language == blocks.SCRIPT:
                    terminal.read(block)
                else:  # in a process of its own, which has the page's variables
                    command = f"python3 - <<{blocks.END}\n{block.text}{blocks.END}\n"
                    terminal.take(Step(command, blocks.printed(block)), str(block))
            for queue in ("mail", "orders.fifo"):  # the messages were deleted
                terminal.take(Step(f"raftnet inspect -q {queue} --state all", "", status=3), PAGE)
