"""The SQS protocol. Files without test_ in their names need real SDKs; .ci/run installs them."""

from tests import folder_loader

load_tests = folder_loader(__name__)
