"""Runs the pods of a release as local processes, with folders as their volumes and with free ports."""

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

from control_plane import HelmRelease

from harness import ROOT
from harness.process import Process
from harness.server import reserve_port, temporary_folder
from support import BALAS

POLL_SECONDS = 0.5


class Runner(ExitStack):
    """Runs the pods of a release until the end of a `with` block."""

    def __init__(self, release: HelmRelease) -> None:
        super().__init__()
        self.release = release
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
                if uid not in self.containers and pod["metadata"]["name"] not in self.pending:
                    self.containers[uid] = Container(self, pod)
                    self.containers[uid].start()

    def _stop(self) -> None:
        self.is_closed.set()
        for thread in [self._thread, *self.containers.values()]:
            thread.join()

    def address(self, number: int) -> str:
        return f"127.0.0.1:{self.ports[number][0]}"

    def log(self, prefix: str) -> str:
        """Returns the output of all pods whose names begin like this."""
        return "".join(log.read_text() for log in self.folder.glob(f"{prefix}*/log"))


class Container(threading.Thread):
    """The life of one pod. The container of a node is not restarted."""

    def __init__(self, runner: Runner, pod: Any) -> None:
        super().__init__()
        self.runner, self.release, self.pod = runner, runner.release, pod
        (self.spec,) = pod["spec"]["containers"]
        self.name = pod["metadata"]["name"]
        self.mounts = runner.folder / pod["metadata"]["uid"]
        self.volume = runner.folder / self.name
        self.is_deleted = threading.Event()

    def localize(self, text: str) -> str:
        text = re.sub(r"cache-balas-(\d+)\.cache-balas-nodes:6379", lambda to: self.runner.address(int(to[1])), text)
        return text.replace("/etc/balas", f"{self.mounts}/etc/balas")

    def write_files(self) -> None:
        volumes = {volume["name"]: volume for volume in self.pod["spec"].get("volumes", [])}
        for mount in self.spec.get("volumeMounts", []):
            source = volumes[mount["name"]].get("configMap")
            found = source and self.release.get(f"configmaps/{source['name']}")
            folder = Path(self.localize(mount["mountPath"]))
            for name, text in found["data"].items() if found else []:
                folder.mkdir(parents=True, exist_ok=True)
                (folder / "new").write_text(text)
                (folder / "new").rename(folder / name)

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
        process = Process(words, self.volume, self.volume / "log", self.env)
        self.cleanup.callback(process.kill)
        return process

    def report(self, phase: str, is_ready: bool = False) -> None:
        now = datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "conditions": [condition]}
        self.release.request("PATCH", f"pods/{self.name}/status", {"status": status})

    def is_ready(self) -> bool:
        command = map(self.localize, self.spec["readinessProbe"]["exec"]["command"])
        return subprocess.run(list(command), env=self.env, capture_output=True, check=False).returncode == 0

    def run(self) -> None:
        binding = {"metadata": {"name": self.name}, "target": {"name": self.name}}
        self.release.request("POST", f"pods/{self.name}/binding", binding)
        self.volume.mkdir(exist_ok=True)
        self.write_files()
        self.env = self.environment()
        command = self.spec.get("command", []) + self.spec["args"]
        if "ports" in self.spec:
            port, bus, http = self.runner.ports[int(self.name.rpartition("-")[2])]
            self.env |= {"NODE_PORT": port, "NODE_HTTP_PORT": http}
            command += ["--bind", "127.0.0.1", "--port", port, "--cluster-port", bus, "--http-port", http]
            command += ["--cluster-seeds", ""]
        with ExitStack() as self.cleanup:
            process = self.spawn(command)
            self.serve(process)
            if self.is_deleted.is_set():
                self.terminate(process)
        self.report("Failed" if process.returncode else "Succeeded")
        while not self.runner.is_closed.is_set():
            if self.is_deleted.wait(POLL_SECONDS):
                self.release.request("DELETE", f"pods/{self.name}", {"gracePeriodSeconds": 0})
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
