"""The real tools accept the files of tools/deploy. `.ci/measure deploy` installs those tools.

The API server and its etcd listen on loopback, and kubectl gets only this test's kubeconfig.
"""

import json
import os
import re
import secrets
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from tests.environments.containers import yamlsubset
from tests.environments.containers.containers import DEPLOY, WAIT_S
from tests.environments.containers.manual import Manual
from tools.processes import HOST, ROOT, die_with_parent, free_ports, wait_until


def needs(*programs):
    missing = [program for program in programs if shutil.which(program) is None]
    return unittest.skipIf(missing, f"these programs are missing: {', '.join(missing)}")


class ToolCase(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.top = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        self.manual = Manual(self.top)
        self.variables = {"PATH": os.environ["PATH"], "HOME": str(self.top)}

    def attempt(self, *command):
        return subprocess.run(
            command,
            cwd=self.manual.folder,
            env=self.variables,
            text=True,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=WAIT_S,
            check=False,
        )

    def output(self, *command):
        """Run a command that must succeed without a warning."""
        done = self.attempt(*command)
        self.assertEqual((done.returncode, done.stderr), (0, ""), command)
        return done.stdout


@needs("etcd", "kube-apiserver", "kubectl", "openssl")
class ApiServer(ToolCase):
    def setUp(self):
        super().setUp()
        top, token = self.top, secrets.token_hex()
        clients, peers, port = free_ports(3)
        etcd, peer = f"http://{HOST}:{clients}", f"http://{HOST}:{peers}"
        self.start(
            "etcd",
            f"--data-dir={top}/etcd",
            f"--listen-client-urls={etcd}",
            f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
        )
        self.attempt("openssl", "genrsa", "-out", f"{top}/accounts.key", "2048")
        (top / "tokens").write_text(f"{token},admin,1,system:masters\n")
        self.start(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            f"--bind-address={HOST}",
            f"--advertise-address={HOST}",
            "--endpoint-reconciler-type=none",
            f"--secure-port={port}",
            f"--cert-dir={top}/certificates",
            f"--token-auth-file={top}/tokens",
            "--authorization-mode=RBAC",
            f"--service-account-key-file={top}/accounts.key",
            f"--service-account-signing-key-file={top}/accounts.key",
            f"--service-account-issuer=https://{HOST}:{port}",
            "--service-cluster-ip-range=10.96.0.0/24",
        )
        (top / "kubeconfig").write_text(
            json.dumps(
                {
                    "apiVersion": "v1",
                    "kind": "Config",
                    "current-context": "test",
                    "clusters": [
                        {
                            "name": "test",
                            "cluster": {
                                "server": f"https://{HOST}:{port}",
                                "certificate-authority": f"{top}/certificates/apiserver.crt",
                            },
                        }
                    ],
                    "users": [{"name": "test", "user": {"token": token}}],
                    "contexts": [
                        {
                            "name": "test",
                            "context": {"cluster": "test", "user": "test", "namespace": "shop"},
                        }
                    ],
                }
            )
        )
        self.kubectl = ("kubectl", f"--kubeconfig={top}/kubeconfig")
        wait_until(
            lambda: not self.attempt(*self.kubectl, "get", "--raw=/readyz").returncode,
            WAIT_S,
            "kube-apiserver is ready",
        )
        self.output(*self.kubectl, "create", "namespace", "shop")
        self.output(*self.kubectl, "create", "serviceaccount", "default")  # a controller's job
        self.output(
            *self.kubectl,
            "label",
            "namespace",
            "shop",
            *(f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn")),
        )

    def start(self, *command):
        log = self.enterContext(open(self.top / f"{command[0]}.log", "w"))
        process = self.enterContext(
            subprocess.Popen(
                command,
                env=self.variables,
                stdout=log,
                stderr=log,
                preexec_fn=die_with_parent,  # noqa: PLW1509
            )
        )
        self.addCleanup(process.kill)

    def without_pods(self, *words):
        """Run the manual's kubectl command, unless it needs a running pod."""
        if words[0] in ("exec", "wait") or words[:2] == ("rollout", "status"):
            return "no-pod-runs"
        return self.output(*self.kubectl, *words, *["--validate=strict"] * (words[0] == "apply"))

    def test_it_accepts_the_manuals_steps_and_refuses_broken_manifests(self):
        for heading in (
            "Start",
            "Upgrade and restart",
            "Grow from three to five nodes",
            "Back up",
            "Restore",
        ):
            self.manual.follow(heading, self.without_pods)
        nodes = json.loads(self.output(*self.kubectl, "get", "statefulset/raftnet", "-o=json"))
        pod = nodes["spec"]["template"]["spec"]
        self.assertEqual(
            (
                nodes["spec"]["replicas"],
                pod["containers"][0]["image"],
                pod["volumes"][0]["secret"]["defaultMode"],
            ),
            (5, "registry.example.com/raftnet:1", 0o440),
        )

        for right, wrong, text in (
            ("readinessProbe:", "readynessProbe:", "unknown field"),
            ("{name: secret, mount", "{name: typo, mount", "Not found"),
        ):
            self.manual.edit("nodes.yaml", right, wrong)
            done = self.attempt(*self.kubectl, "apply", "-k", "kubernetes", "--validate=strict")
            self.assertEqual((done.returncode, text in done.stderr), (1, True), done)
            self.manual.edit("nodes.yaml", wrong, right)

        for path in (DEPLOY / "kubernetes").glob("*.yaml"):
            if path.name != "kustomization.yaml":
                text = self.output(
                    *self.kubectl,
                    "patch",
                    "--local",
                    "-f",
                    str(path),
                    "--type=merge",
                    "--patch={}",
                    "-o=json",
                )
                self.assertEqual(
                    yamlsubset.read(path), json.loads("[" + text.replace("\n}\n{", "\n},{") + "]")
                )


@needs("docker-compose")
class DockerCompose(ToolCase):
    def test_it_reads_the_file_as_the_tests_do_and_refuses_a_broken_one(self):
        path = self.manual.folder / "compose.yaml"
        (own,) = yamlsubset.read(path)
        self.output("docker-compose", "config", "--quiet")  # before the tokens exist
        (self.manual.folder / ".env").write_text("WORKER_URL=for-workers\n")
        real = json.loads(self.output("docker-compose", "config", "--format=json"))["services"]
        self.assertEqual(real.keys(), own["services"].keys())
        for name, service in own["services"].items():
            self.assertEqual(real[name]["command"], service["command"])
            self.assertEqual(real[name]["environment"].keys(), service["environment"].keys())
            self.assertEqual(
                real[name].get("healthcheck", {}).get("test"),
                service.get("healthcheck", {}).get("test"),
            )
        self.assertEqual(real["worker"]["environment"], {"RAFTNET_URL": "for-workers"})
        path.write_text(path.read_text().replace("mem_limit", "memory_limit"))
        self.assertIn("memory_limit", self.attempt("docker-compose", "config").stderr)


class Dockerfile(ToolCase):
    def test_pip_installs_the_files_that_it_copies(self):
        admitted = re.findall(r"(?m)^!(.*)", Path(ROOT, ".dockerignore").read_text())
        for line in re.findall(r"(?m)^COPY (.*)", (DEPLOY / "Dockerfile").read_text()):
            *sources, target = line.split()
            (folder := self.top / target[1:]).mkdir(parents=True, exist_ok=True)
            for source in sources:
                self.assertIn(source, admitted)
                if Path(ROOT, source).is_dir():
                    shutil.copytree(
                        Path(ROOT, source),
                        folder,
                        dirs_exist_ok=True,
                        ignore=shutil.ignore_patterns("__pycache__"),
                    )
                else:
                    shutil.copy(Path(ROOT, source), folder)
        subprocess.run([sys.executable, "-m", "venv", self.top / "venv"], check=True)
        subprocess.run(
            [self.top / "venv/bin/pip", "install", "--quiet", self.top / "source"], check=True
        )
        self.assertIn(
            "readiness probe",
            " ".join(self.output(self.top / "venv/bin/raftnet", "ready", "--help").split()),
        )


if __name__ == "__main__":
    unittest.main()
