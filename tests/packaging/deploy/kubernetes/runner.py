"""Runs the pods of a release as local processes, with folders as their volumes."""

import os
import re
import subprocess
import threading
import time
from base64 import b64decode
from contextlib import ExitStack, suppress
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

from control_plane import PROGRAMS, HelmRelease
from network import Network

from harness import ROOT
from harness.process import Process, ToolFailure, run
from harness.server import reserve_port, temporary_folder
from harness.waiting import wait_until
from support import BALAS

POLL_SECONDS = 0.5


class Runner(ExitStack):
    """Runs the pods of a release until the end of a `with` block. Without a network, they get free ports."""

    def __init__(self, release: HelmRelease, network: Network | None = None) -> None:
        super().__init__()
        self.release, self.network = release, network
        self.folder = temporary_folder(self)
        for name in ["balas", "redis-server", "redis-cli"]:
            (self.folder / name).symlink_to(BALAS)
        # The ports for clients, the cluster bus and HTTP, by the number of the pod.
        self.ports = [[str(reserve_port(self)) for _ in range(3)] for _ in range(8)]
        # The names of the pods that get no machine.
        self.pending: set[str] = set()
        # Kubernetes updates the files of a ConfigMap in a running pod only after a delay.
        self.updates_files = True
        self.containers: dict[str, Container] = {}
        self.is_closed = threading.Event()
        self._thread = threading.Thread(target=self._watch)
        self._thread.start()
        self.callback(self._stop)

    def _watch(self) -> None:
        while not self.is_closed.wait(POLL_SECONDS):
            pods = {pod["metadata"]["uid"]: pod for pod in self.release.items("pods").values()}
            for uid, container in self.containers.items():
                if uid not in pods or "deletionTimestamp" in pods[uid]["metadata"]:
                    container.is_deleted.set()
            for uid, pod in pods.items():
                is_waiting = uid not in self.containers and pod["metadata"]["name"] not in self.pending
                if is_waiting and (volume := self._volume(pod)):
                    self.containers[uid] = Container(self, pod, volume)
                    self.containers[uid].start()
            if self.network:
                self.network.publish(self.release.items("services"), pods.values())

    def _volume(self, pod: Any) -> Path | None:
        """Returns the working directory of a pod, or None while it has no usable claim. A new claim is empty."""
        name = pod["metadata"]["name"]
        for volume in pod["spec"].get("volumes", []):
            if source := volume.get("persistentVolumeClaim"):
                claim = self.release.get(f"persistentvolumeclaims/{source['claimName']}")
                if not claim or "deletionTimestamp" in claim["metadata"]:
                    return None
                name += f"-{claim['metadata']['uid']}"
        return Path(self.folder, name)

    def _stop(self) -> None:
        self.is_closed.set()
        for thread in [self._thread, *self.containers.values()]:
            thread.join()

    def address(self, number: int) -> str:
        return f"127.0.0.1:{self.ports[number][0]}"

    def log(self, prefix: str) -> str:
        """Returns the output of all pods whose names begin like this."""
        return "".join(log.read_text() for log in self.folder.glob(f"{prefix}*/log"))

    def run_balas_job(self, name: str, *command: str) -> str:
        """Runs `balas_job` of the manual. Returns the output of the job, as soon as its first attempt has ended."""
        page = (ROOT / "docs/tasks/kubernetes.md").read_text()
        (function,) = re.findall(r"^ +balas_job\(\) \{\n.*?^ +\}\n", page, re.MULTILINE | re.DOTALL)
        release = self.release
        release.plane.kubectl("config", "set-context", "--current", f"--namespace={release.namespace}")
        env = release.plane.env | {"PATH": f"{PROGRAMS}:{os.environ['PATH']}"}
        run("bash", "-eo", "pipefail", "-c", f'{function} balas_job "$@"', "-", name, *command, env=env)
        wait_until("the job ends", lambda: {"succeeded", "failed"} & release.get(f"jobs/{name}")["status"].keys())
        release.kubectl("delete", "job", name)
        return self.log(name)


class Container(threading.Thread):
    """The life of one pod. The container of a node is not restarted."""

    def __init__(self, runner: Runner, pod: Any, volume: Path) -> None:
        super().__init__()
        self.runner, self.release, self.pod = runner, runner.release, pod
        (self.spec,) = pod["spec"]["containers"]
        self.name, self.uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        self.mounts = runner.folder / self.uid
        self.volume = volume
        # The name of the pod's network namespace, if it has one, and its address.
        self.network, self.address = "", "127.0.0.1"
        self.is_deleted = threading.Event()

    def localize(self, text: str) -> str:
        text = re.sub(r"cache-balas-(\d+)\.cache-balas-nodes:6379", lambda to: self.runner.address(int(to[1])), text)
        return text.replace("/etc/balas", f"{self.mounts}/etc/balas")

    def write_files(self) -> None:
        volumes = {volume["name"]: volume for volume in self.pod["spec"].get("volumes", [])}
        for mount in self.spec.get("volumeMounts", []):
            folder = Path(self.localize(mount["mountPath"]))
            for name, text in self.files(volumes[mount["name"]]).items():
                folder.mkdir(parents=True, exist_ok=True)
                (folder / "new").write_text(self.localize(text))
                (folder / "new").rename(folder / name)

    def files(self, volume: Any) -> dict[str, str]:
        if source := volume.get("secret"):
            secret = self.secret(source["secretName"])
            return {item["path"]: secret[item["key"]] for item in source["items"]}
        found = "configMap" in volume and self.release.get(f"configmaps/{volume['configMap']['name']}")
        return dict(found["data"]) if found else {}

    def secret(self, name: str) -> dict[str, str]:
        return {key: b64decode(text).decode() for key, text in self.release.get(f"secrets/{name}")["data"].items()}

    def environment(self) -> dict[str, str]:
        variables = {"PATH": f"{self.runner.folder}:{ROOT}/deploy/image:{os.environ['PATH']}"}
        for source in self.spec.get("envFrom", []):
            variables |= self.secret(source["secretRef"]["name"])
        for variable in self.spec.get("env", []):
            if "valueFrom" not in variable:
                variables[variable["name"]] = self.localize(variable.get("value", ""))
            elif key := variable["valueFrom"].get("secretKeyRef"):
                variables[variable["name"]] = self.secret(key["name"])[key["key"]]
            else:
                # Each pod has a machine with its own name.
                variables[variable["name"]] = self.name
        return variables

    def spawn(self, words: list[str]) -> Process:
        words = [re.sub(r"\$\((\w+)\)", lambda name: self.env[name[1]], self.localize(word)) for word in words]
        process = Process(words, self.volume, self.volume / "log", self.env, self.network)
        self.cleanup.callback(process.kill)
        return process

    def report(self, phase: str, is_ready: bool = False) -> None:
        now = datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "conditions": [condition]}
        if self.network:
            status["podIP"] = self.address
        self.release.request("PATCH", f"pods/{self.name}/status", {"status": status})

    def execute(self, *command: str) -> str:
        """Returns the output of a command in the container, which must succeed."""
        prefix = ["ip", "netns", "exec", self.network] if self.network else []
        return run(*prefix, *map(self.localize, command), env=self.env)

    def is_ready(self) -> bool:
        probe = self.spec["readinessProbe"]
        try:
            if get := probe.get("httpGet"):
                (port,) = (port["containerPort"] for port in self.spec["ports"] if port["name"] == get["port"])
                self.execute("wget", "-q", "-t1", "-O", "-", f"http://{self.address}:{port}{get['path']}")
            else:
                self.execute(*probe["exec"]["command"])
        except ToolFailure:
            return False
        return True

    def run(self) -> None:
        binding = {"metadata": {"name": self.name}, "target": {"name": self.name}}
        self.release.request("POST", f"pods/{self.name}/binding", binding)
        self.volume.mkdir(exist_ok=True)
        self.write_files()
        self.env = self.environment()
        command = self.spec.get("command", []) + self.spec["args"]
        if "ports" in self.spec and not self.runner.network:
            port, bus, http = self.runner.ports[int(self.name.rpartition("-")[2])]
            self.env |= {"NODE_PORT": port, "NODE_HTTP_PORT": http}
            command += ["--bind", "127.0.0.1", "--port", port, "--cluster-port", bus, "--http-port", http]
            command += ["--cluster-seeds", ""]
        with ExitStack() as self.cleanup:
            if "ports" in self.spec and self.runner.network:
                self.network, self.address = self.runner.network.plug(self.cleanup)
            self.process = process = self.spawn(command)
            self.serve(process)
            if self.is_deleted.is_set():
                self.terminate(process)
        self.report("Failed" if process.returncode else "Succeeded")
        while not self.runner.is_closed.is_set():
            if self.is_deleted.wait(POLL_SECONDS):
                # Kubernetes removes a pod that has ended by itself, and its successor has the same name.
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
                with suppress(ToolFailure):
                    self.release.request("DELETE", f"pods/{self.name}", options)
                return

    def serve(self, process: Process) -> None:
        """Returns when the process has ended, the pod is deleted or the runner is closed."""
        was_ready = None
        period = self.spec.get("readinessProbe", {}).get("periodSeconds", POLL_SECONDS)
        while process.poll() is None and not self.runner.is_closed.is_set():
            is_ready = "readinessProbe" not in self.spec or self.is_ready()
            if is_ready != was_ready:
                self.report("Running", is_ready)
            was_ready = is_ready
            if self.is_deleted.wait(period):
                return
            if self.runner.updates_files:
                self.write_files()

    def terminate(self, process: Process) -> None:
        end = time.monotonic() + self.pod["spec"]["terminationGracePeriodSeconds"]
        if "lifecycle" in self.spec:
            hook = self.spawn(self.spec["lifecycle"]["preStop"]["exec"]["command"])
            while hook.poll() is None and time.monotonic() < end and not self.runner.is_closed.is_set():
                with suppress(subprocess.TimeoutExpired):
                    hook.wait(POLL_SECONDS)
        process.stop(max(end - time.monotonic(), 0))
