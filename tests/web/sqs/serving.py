"""Real nodes and a real web process, for tests that use SQS over sockets."""

import importlib
import os

from tests.support import launch
from tools.processes import LocalCluster

# With these, an SDK reads none of the user's files and never looks for a metadata service.
SDK_ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": "x",
    "AWS_SECRET_ACCESS_KEY": "y",
    "AWS_DEFAULT_REGION": "local",
    "AWS_REGION": "local",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    "NO_PROXY": "127.0.0.1",
    "no_proxy": "127.0.0.1",
}


class Served:
    """A context manager. `options` are those of LocalCluster; with `secret`, the web process gets
    the secret too. `web` can be killed, and started again at the same `url`."""

    def __init__(self, nodes=3, *web_arguments, **options):
        self.cluster = LocalCluster(nodes, **options)
        self._web_arguments = web_arguments
        self.web = None

    def __enter__(self):
        try:
            self.cluster.start()
            self.web = launch.Web(self.cluster, *self._web_arguments)
            self.url = f"http://{self.web.address}"
            self.web.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        if self.web is not None:
            self.web.kill()
        self.cluster.close()

    @property
    def environment(self):
        """The variables with which an SDK uses this web process, and nothing else."""
        return SDK_ENVIRONMENT | {"AWS_ENDPOINT_URL": self.url}

    def boto3(self, key_id="x", secret_key="y", service="sqs", **config):
        """Return a boto3 client. `config` has the arguments of botocore's Config."""
        boto3, options = map(importlib.import_module, ("boto3", "botocore.config"))
        os.environ.update(
            {name: value for name, value in SDK_ENVIRONMENT.items() if "ACCESS_KEY" not in name}
        )  # a test may have set a token's
        return boto3.Session(key_id, secret_key, region_name="local").client(
            service, endpoint_url=self.url, config=options.Config(**config)
        )
