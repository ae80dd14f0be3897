"""Stand-ins for `kubectl` and `docker compose`, as far as containers.md uses them. They read the
files of tools/deploy, and run their commands and probes in the containers of containers.py."""

import copy
import http.client
import os
import re
import shutil
import ssl
import time

from tests.environments.containers import yamlsubset
from tests.environments.containers.containers import ENTRYPOINT, USER, WAIT_S

NAMESPACE = "shop"
_PROBE_EVERY_S = 1.5  # more often than the files say, so that a wrong pass is not missed


def checked(done):
    """Return the output of a command that must succeed."""
    assert done.returncode == 0, done
    return done.stdout


def wait_for_probe(container, probe, every_s=_PROBE_EVERY_S):
    """Repeat a probe until it passes. `probe()` returns why it fails, or ""."""
    deadline = time.monotonic() + WAIT_S
    while reason := probe():
        assert container.process.poll() is None, container.log()
        assert time.monotonic() < deadline, f"{container.root.name}: {reason}"
        time.sleep(every_s)


def command_probe(container, command):
    """Run a probe that is a command."""
    done = container.run(command)
    return f"{done.returncode} {done.stdout}{done.stderr}" if done.returncode else ""


def _execute(container, command):
    """Return a command's output. `why` reports a state, which may take a moment to settle."""
    if command == ["raftnet", "why"]:
        wait_for_probe(container, lambda: command_probe(container, command))
        return ""
    return checked(container.run(command))


def _settings(path):
    lines = path.read_text().splitlines() if path.exists() else []
    return dict(line.split("=", 1) for line in lines)


class Compose:
    """`containers` has the running services."""

    def __init__(self, engine, folder):
        self._engine, self._folder, self.containers = engine, folder, {}
        (self._file,) = yamlsubset.read(folder / "compose.yaml")

    def __call__(self, *words):
        match words:
            case ("compose", "up", "--detach", "--wait", "--force-recreate", name):
                self.containers.pop(name).stop()
                self._up([name])
            case ("compose", "up", "--detach", "--wait", *names):
                self._up(names or self._file["services"])
            case ("compose", "exec", "-T", name, *command):
                return _execute(self.containers[name], command)
            case ("compose", "cp", source, "."):
                shutil.copy(
                    self._engine.volume(source.partition(":/data/")[0])
                    / source.partition(":/data/")[2],
                    self._folder,
                )
            case _:
                raise AssertionError(f"unknown command: docker {words}")
        return ""

    def _up(self, names):
        for name in [name for name in names if name not in self.containers]:
            self._start(name, self._file["services"][name])
        for name in names:
            container = self.containers[name]
            if check := self._file["services"][name].get("healthcheck"):
                assert check["test"][0] == "CMD"
                wait_for_probe(
                    container,
                    lambda container=container, check=check: command_probe(
                        container, check["test"][1:]
                    ),
                )

    def _start(self, name, service):
        given = _settings(self._folder / ".env")
        variables = {
            key: re.sub(r"\$\{(\w+):-\}", lambda match: given.get(match[1], ""), value)
            for key, value in service["environment"].items()
        }
        mounts = {path: self._engine.volume() for path in service["tmpfs"]}
        for volume, path in (each.split(":") for each in service.get("volumes", ())):
            mounts[path] = self._engine.volume(volume)
        for secret in service.get("secrets", ()):
            mounts[f"/run/secrets/{secret}"] = self._folder / self._file["secrets"][secret]["file"]
        command = service.get("entrypoint", ENTRYPOINT) + service["command"]
        started = self._engine.start(name, command, variables, mounts)
        self.containers[name] = started
        self._engine.publish({name: started.host.address})


class Kubernetes:
    """`pods` has the running containers. When a rollout replaces a pod, its old address stays in
    DNS for `stale_s`. `restarts` names the pods that have exited and were started again."""

    def __init__(self, engine, folder):
        self._engine, self._folder = engine, folder
        self._objects, self._secrets, self._specs = {}, {}, {}
        self.pods, self.restarts, self.stale_s = {}, [], 0.0

    def __call__(self, *words):
        match [
            part
            for word in words
            for part in (word.split("=", 1) if word.startswith("--") else [word])
        ]:
            case ["create", "secret", "generic", name, "--from-file", file]:
                self._secrets[name] = {file: (self._folder / file).read_text()}
            case ["create", "secret", "generic", name, "--from-env-file", file]:
                self._secrets[name] = _settings(self._folder / file)
            case ["apply", "-k", folder]:
                (listed,) = yamlsubset.read(self._folder / folder / "kustomization.yaml")
                self._apply(*(f"{folder}/{file}" for file in listed["resources"]))
            case ["apply", "-f", file]:
                self._apply(file)
            case ["exec", pod, "--", *command]:
                return _execute(self.pods[pod], command)
            case ["rollout", "restart", name]:
                self._objects[name]["template"]["spec"]["restartedAt"] = time.monotonic()
            case ["rollout", "status", "statefulset/raftnet"]:
                self._roll_out()
            case ["rollout", "status", name]:
                self._roll_out_deployment(name.partition("/")[2])
            case ["wait", "--for", "condition=Ready", name, *_]:
                self.wait_ready(name.partition("/")[2])
            case ["scale", name, "--replicas", count]:
                self._objects[name]["replicas"] = int(count)
            case ["create", "job", name, "--from", source]:
                self._start(name, self._objects[source]["jobTemplate"]["spec"]["template"]["spec"])
            case ["wait", "--for", "condition=Complete", name, *_]:
                job = self.pods[name.partition("/")[2]]
                assert job.process.wait(WAIT_S) == 0, job.log()
            case ["delete", "pod" | "job", name]:
                self.pods.pop(name).stop()
            case ["delete", "pvc", "--selector", "app=raftnet"]:
                for volume in self._engine.folder.glob("volumes/data-raftnet-*"):
                    shutil.rmtree(volume)
            case _:
                raise AssertionError(f"unknown command: kubectl {words}")
        self.reconcile()
        return ""

    def _apply(self, *files):
        for each in (each for file in files for each in yamlsubset.read(self._folder / file)):
            name = each["metadata"]["name"]
            self._objects[f"{each['kind'].lower()}/{name}"] = each["spec"]
            if each["kind"] == "Pod":
                self._start(name, each["spec"])

    def reconcile(self):
        """Start and stop pods as the controllers would, except for rollouts."""
        if nodes := self._objects.get("statefulset/raftnet"):
            wanted = [f"raftnet-{number}" for number in range(nodes["replicas"])]
            for name in [name for name in self.pods if re.fullmatch(r"raftnet-\d", name)]:
                if name not in wanted:
                    self.pods.pop(name).stop()
            for name in [name for name in wanted if name not in self.pods]:
                self._engine.publish(self._start_node(name))
            for name in wanted:
                self._wait_for(name, "startupProbe")
        for key, spec in self._objects.items():
            kind, _, name = key.partition("/")
            if kind != "deployment" or "raftnet-tokens" not in self._secrets:
                continue
            if name in self.pods and self.pods[name].process.poll() is not None:
                self.restarts.append(name)
                del self.pods[name]
            if name not in self.pods:
                pod = self._start(name, spec["template"]["spec"])
                if f"service/{name}" in self._objects:
                    self._engine.publish({name: pod.host.address})

    def _roll_out(self):
        nodes = self._objects["statefulset/raftnet"]
        for name in [f"raftnet-{number}" for number in reversed(range(nodes["replicas"]))]:
            if self._specs[name] != nodes["template"]["spec"]:
                self.pods.pop(name).stop()
                record = self._start_node(name)
                self._wait_for(name, "startupProbe")
                if self.stale_s:
                    assert self._probe(name, "readinessProbe"), f"{name} is ready too early"
                self._engine.publish(record, self.stale_s)
            self.wait_ready(name)
            assert self.pods[name].host.address in self._engine.names.values(), (
                f"{name} is ready while DNS still has its old address"
            )

    def _roll_out_deployment(self, name):
        """Replace an outdated pod. The old one stops only when the new one is ready."""
        deployment, old = self._objects[f"deployment/{name}"], self.pods[name]
        if self._specs[name] != deployment["template"]["spec"]:
            assert deployment["strategy"]["rollingUpdate"]["maxUnavailable"] == 0
            new = self._start(name, deployment["template"]["spec"])
            self.wait_ready(name)
            assert old.process.poll() is None, old.log()
            self._engine.publish({name: new.host.address})
            old.stop()
        self.wait_ready(name)

    def _start_node(self, name):
        """Start a pod of the StatefulSet, and return its record for DNS."""
        nodes = self._objects["statefulset/raftnet"]
        pod = self._start(
            name,
            nodes["template"]["spec"],
            [
                {
                    "name": (claim := each["metadata"]["name"]),
                    "persistentVolumeClaim": {"claimName": f"{claim}-{name}"},
                }
                for each in nodes["volumeClaimTemplates"]
            ],
        )
        service = nodes["serviceName"]
        assert self._objects[f"service/{service}"]["publishNotReadyAddresses"]
        return {f"{name}.{service}.{NAMESPACE}.svc": pod.host.address}

    def _start(self, name, spec, claims=()):
        self._specs[name], (container,) = copy.deepcopy(spec), spec["containers"]
        assert spec["securityContext"]["runAsUser"] == USER
        variables = {}

        def expand(text):
            return re.sub(
                r"\$\$|\$\((\w+)\)", lambda match: variables[match[1]] if match[1] else "$", text
            )

        for each in container["env"]:
            match each.get("valueFrom"):
                case {"fieldRef": {"fieldPath": path}}:
                    value = {"metadata.name": name, "metadata.namespace": NAMESPACE}[path]
                case {"secretKeyRef": reference}:
                    value = self._secrets[reference["name"]][reference["key"]]
                case _:
                    value = expand(each["value"])
            variables[each["name"]] = value
        volumes = {each["name"]: self._volume(each, spec) for each in (*spec["volumes"], *claims)}
        command = container.get("command", ENTRYPOINT) + container.get("args", [])
        self.pods[name] = self._engine.start(
            name,
            list(map(expand, command)),
            variables,
            {each["mountPath"]: volumes[each["name"]] for each in container["volumeMounts"]},
        )
        return self.pods[name]

    def _volume(self, volume, spec):
        folder = self._engine.volume(volume.get("persistentVolumeClaim", {}).get("claimName"))
        if secret := volume.get("secret"):
            for name, text in self._secrets[secret["secretName"]].items():
                (folder / name).write_text(text)
                (folder / name).chmod(secret["defaultMode"])
                os.chown(folder / name, 0, spec["securityContext"]["fsGroup"])
        return folder

    def wait_ready(self, name):
        """Wait until all probes of a pod pass."""
        for kind in ("startupProbe", "readinessProbe", "livenessProbe"):
            self._wait_for(name, kind)

    def _wait_for(self, name, kind):
        wait_for_probe(
            self.pods[name],
            lambda: self._probe(name, kind),
            _PROBE_EVERY_S if kind == "readinessProbe" else 0.1,
        )

    def _probe(self, name, kind):
        """Run a probe once, and return why it fails, or ""."""
        pod = self.pods[name]
        match self._specs[name]["containers"][0].get(kind):
            case {"exec": {"command": command}}:
                return command_probe(pod, command)
            case {"tcpSocket": {"port": port}}:
                return "" if pod.listens(port) else "it does not listen"
            case {"httpGet": {"scheme": "HTTPS", "port": port, "path": path}}:
                return _https_probe(pod, port, path)
            case other:
                assert other is None, other
                return ""


def _https_probe(pod, port, path):
    connection = http.client.HTTPSConnection(
        pod.host.address, port, timeout=WAIT_S, context=ssl._create_unverified_context()
    )
    try:
        with pod.host.inside():
            connection.request("GET", path)
        response = connection.getresponse()
        return "" if response.status == 200 else f"{response.status} {response.read()}"
    except ConnectionRefusedError as error:
        return str(error)
    finally:
        connection.close()
