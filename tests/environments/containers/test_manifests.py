"""Rules for tools/deploy that long_pods.py cannot see, because only Kubernetes applies them."""

import shutil
import subprocess
import sys
import unittest

from raftnet.cli.commands import ready
from raftnet.web.http.limits import Limits
from tests.environments.containers import yamlsubset
from tests.environments.containers.containers import DEPLOY

OBJECTS = {
    (each["kind"], each["metadata"]["name"]): each["spec"]
    for path in (DEPLOY / "kubernetes").glob("*.yaml")
    for each in yamlsubset.read(path)
    if "spec" in each
}
NODES = OBJECTS["StatefulSet", "raftnet"]
PODS = [
    NODES["template"]["spec"],
    OBJECTS["Pod", "raftnet-restore"],
    OBJECTS["CronJob", "raftnet-backup"]["jobTemplate"]["spec"]["template"]["spec"],
    *(spec["template"]["spec"] for (kind, _), spec in OBJECTS.items() if kind == "Deployment"),
]


class Manifests(unittest.TestCase):
    def test_nodes_start_together_and_find_each_other_before_they_are_ready(self):
        service = OBJECTS["Service", NODES["serviceName"]]
        self.assertEqual(
            (service["clusterIP"], service["publishNotReadyAddresses"]), ("None", True)
        )
        self.assertEqual(NODES["podManagementPolicy"], "Parallel")

    def test_selectors_match_their_own_pods_only(self):
        budget = OBJECTS["PodDisruptionBudget", "raftnet"]
        self.assertEqual((budget["maxUnavailable"], budget["selector"]), (1, NODES["selector"]))
        labels = {
            name: spec["template"]["metadata"]["labels"]
            for (_, name), spec in OBJECTS.items()
            if "template" in spec
        }
        for service in ("raftnet", "raftnet-web"):
            selector = OBJECTS["Service", service]["selector"].items()
            self.assertEqual(
                [name for name in labels if selector <= labels[name].items()], [service]
            )

    def test_the_new_web_pod_starts_before_the_old_one_stops(self):
        web = OBJECTS["Deployment", "raftnet-web"]
        self.assertEqual(
            web["strategy"],
            {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
        )
        pod = web["template"]["spec"]
        (container,) = pod["containers"]
        self.assertIn("readinessProbe", container)
        program, seconds = container["lifecycle"]["preStop"]["exec"]["command"]
        self.assertEqual(program, "sleep")
        stop_s = 3 * Limits().stop_s  # for requests, then connections, then acknowledgements
        self.assertGreaterEqual(pod["terminationGracePeriodSeconds"], int(seconds) + stop_s)

    def test_both_web_pods_run_on_the_machine_of_their_volume(self):
        """On another machine, the new pod would wait for the volume for ever."""
        web = OBJECTS["Deployment", "raftnet-web"]
        affinity = web["template"]["spec"]["affinity"]["podAffinity"]
        self.assertEqual(
            affinity["requiredDuringSchedulingIgnoredDuringExecution"],
            [{"topologyKey": "kubernetes.io/hostname", "labelSelector": web["selector"]}],
        )

    def test_only_readiness_depends_on_the_other_nodes(self):
        (node,) = PODS[0]["containers"]
        self.assertIn("tcpSocket", node["livenessProbe"])
        self.assertIn("tcpSocket", node["startupProbe"])
        self.assertGreater(node["readinessProbe"]["timeoutSeconds"], ready.TIMEOUT_S)

    def test_every_pod_has_a_memory_limit_and_a_private_secret(self):
        for pod in PODS:
            self.assertTrue(pod["securityContext"]["runAsNonRoot"])
            self.assertIn("memory", pod["containers"][0]["resources"]["limits"])
        self.assertEqual(
            [
                volume["secret"]["defaultMode"]
                for pod in PODS
                for volume in pod["volumes"]
                if "secret" in volume
            ],
            [0o440] * 2,
        )

    @unittest.skipUnless(shutil.which("prlimit"), "needs prlimit")
    def test_a_greedy_job_fails_before_its_container_reaches_the_limit(self):
        (worker,) = OBJECTS["Deployment", "raftnet-worker"]["template"]["spec"]["containers"]
        size = int(worker["resources"]["limits"]["memory"].removesuffix("Gi")) << 30
        share = size // int(worker["args"][worker["args"].index("--processes") + 1])
        done = subprocess.run(
            [*worker["command"][:-1], sys.executable, "-c", f"bytes({share})"],
            capture_output=True,
            text=True,
            check=False,
        )
        self.assertIn("MemoryError", done.stderr)


if __name__ == "__main__":
    unittest.main()
