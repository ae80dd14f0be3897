"""The SQS protocol. Files without test_ in their names need real SDKs; .ci/run installs them."""
