"""The documents and blocks that the suite does not run, and why. Its first words name a block."""

from collections.abc import Iterable

from tests.support.blocks import Block

DOCUMENTS = {
    "exploring/demonstration.md": "tests/tools/test_demo.py and test_demonstration.py play it",
    "exploring/vagrant.md": "long_fourmachines.py runs it, on hosts of an emulated network",
    "internals/README.md": "has no examples",
    "internals/files.md": "tests/wire compares its tables and examples",
    "internals/peers.md": "tests/wire compares its tables and examples",
    "operating/backup.md": "needs the cluster of install.md: test_operating.py runs it",
    "operating/containers.md": "containers/long_pods.py runs it, except for plain `docker`",
    "operating/nodes.md": "needs the cluster of install.md: test_operating.py runs it",
    "operating/upgrade.md": "needs the cluster of install.md: test_operating.py runs it",
    "operating/web.md": "needs the cluster of install.md: test_operating.py runs it",
    "queues/other-languages.md": "needs Node.js 26: long_other_languages.py runs it",
    "switching/airflow.md": "needs Airflow: celery/long_airflow.py runs it",
    "switching/celery.md": "needs Celery: celery/long_manual.py runs it",
    "switching/sqs.md": "needs the SDKs: web/sqs/long_with_{examples,celery}.py run it",
    "tasks/django.md": "needs Django: tasks/long_django.py and long_frameworks.py run it",
    "troubleshooting/recovery.md": "needs the cluster of install.md: test_operating.py runs it",
    "tutorial.md": "needs an installed wheel: long_tutorial.py runs it",
}
BLOCKS = {
    "NODES=127.0.0.1:6001,": "needs job control and netcat: long_readme.py runs it",
    "tar xf saved": "needs the nodes stopped first: tests/cluster/sharding/test_backup.py runs it",
    "kill -9 $PID3": "continues with those nodes",
    "python3 tools/encode.py peek -n 2 --local 127.0.0.1:6003": "continues with those nodes",
    "python3 -m tests.crash --rounds 3": "is slow: long_readme.py runs it",
    "python3 -m venv .venv": "`pip install` needs packages from elsewhere: long_readme.py runs it",
    "VENV=/opt/raftnet-": "as `pip install`; tests/cluster/upgrade/long_wheel.py runs it",
    "pip install 'celery": "as `pip install`: `.ci/measure results` runs raftnet's kinds",
    "python3 tools/bench.py --local 3 --work backlog": "takes minutes: `.ci/measure backlog`",
    "python3 tools/count.py": "needs strace: .ci/run has the same line",
    "python3 tools/wide.py": "takes minutes: `.ci/measure wide`",
    "python3 tools/netem.py": "needs root: tests/tools/test_netem.py does the same",
    "from tools.netem import": "needs root: tests/tools/test_emulatednetwork.py does the same",
    "python3 tools/experiment.py": "takes minutes: tools/long_experiment_run.py does the same",
    "python3 tools/simulate.py --seeds": "takes minutes: .ci/run has the same line",
    "zattd -c zatt.conf": "tests/zatt/test_commandlines.py does the same",
    "raftnet zatt import": "tests/zatt/test_clients.py does the same",
}
# `.ci/run` runs them, by long_examples.py.
LONGER = (
    "python3 tools/exactlyonce.py",
    "python3 tools/simulate.py --seed ",
    "python3 tools/bench.py --reference",
)


def is_among(block: Block, beginnings: Iterable[str]) -> bool:
    """Whether it begins with one of these."""
    return block.text.removeprefix("$ ").startswith(tuple(beginnings))
