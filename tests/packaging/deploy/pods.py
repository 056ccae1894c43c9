"""Runs the containers of a rendered chart as processes, with folders as their volumes and with free ports."""

import os
import re
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness import ROOT
from harness.process import Process, run
from harness.server import reserve_port, temporary_folder
from harness.waiting import PATIENCE_SECONDS, wait_until
from support import BALAS, Release

# It has characters that shells and configuration files treat specially.
PASSWORD = 'a "pass" word#\\1'


class Namespace(ExitStack):
    """The volumes and processes of a release, until the end of a `with` block."""

    def __init__(self, machines: str, zones: dict[str, str] | None = None) -> None:
        super().__init__()
        self.folder = temporary_folder(self)
        self.machines = machines
        self.zones = zones or {}
        self.secret = {"password": PASSWORD}
        self.pods: list[Pod] = []
        for name in ["bin", "balas", "balas-job", "balas-tls"]:
            (self.folder / name).mkdir()
        for name in ["balas", "redis-server", "redis-cli"]:
            (self.folder / "bin" / name).symlink_to(BALAS)
        openssl = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=cache"
        tls = self.folder / "balas-tls"
        subprocess.run(f"{openssl} -keyout tls.key -out tls.crt".split(), cwd=tls, capture_output=True, check=True)
        shutil.copy(tls / "tls.crt", tls / "ca.crt")

    def apply(self, release: Release) -> None:
        """Updates the files, and starts the pods that are missing."""
        self.release = release
        for mount, files in [("balas", release.files), ("balas-job", release.job_files)]:
            for name, text in files.items():
                (self.folder / "new").write_text(self.localize(text))
                (self.folder / "new").rename(self.folder / mount / name)
        first = len(self.pods)
        self.pods += [Pod(self, n) for n in range(first, release.find("StatefulSet")["spec"]["replicas"])]
        for pod in self.pods[first:]:
            pod.start()

    def localize(self, text: str) -> str:
        for pod in self.pods:
            text = text.replace(f"{pod.name}.cache-balas-nodes:6379", pod.address)
        return text.replace("/etc/balas", f"{self.folder}/balas")

    def environment(self, container: Any, fields: dict[str, str]) -> dict[str, str]:
        variables = {"PATH": f"{self.folder}/bin:{ROOT}/deploy/image:{os.environ['PATH']}"}
        for variable in container["env"]:
            if "value" in variable:
                variables[variable["name"]] = self.localize(variable["value"])
            elif field := variable["valueFrom"].get("fieldRef"):
                variables[variable["name"]] = fields[field["fieldPath"]]
            else:
                variables[variable["name"]] = self.secret[variable["valueFrom"]["secretKeyRef"]["key"]]
        return variables

    def spawn(self, command: list[str], env: dict[str, str], log: Path) -> Process:
        """Starts a process in the folder of its log. It and its children end with the namespace."""
        process = Process(command, log.parent, log, env)
        self.callback(process.kill)
        return process

    def start_job(self, name: str = "job") -> Process:
        (container,) = self.release.job["spec"]["template"]["spec"]["containers"]
        command = list(map(self.localize, container["command"] + container["args"]))
        (self.folder / f"{name}.log").unlink(missing_ok=True)
        return self.spawn(command, self.environment(container, {}), self.folder / f"{name}.log")

    def job_log(self, name: str = "job") -> str:
        return (self.folder / f"{name}.log").read_text()

    def run_job(self) -> None:
        """Runs the job, and waits until all pods are ready."""
        job = self.start_job()
        try:
            job.wait(PATIENCE_SECONDS)
        finally:
            # The children end with the container.
            job.kill()
            assert job.returncode == 0, self.job_log()
        for pod in self.pods:
            wait_until(f"{pod.name} is ready", pod.is_ready)

    def run_backup(self) -> str:
        """Runs the container of the CronJob, with a folder in place of the bucket."""
        (container,) = self.release.backup_pod["spec"]["containers"]
        env = self.environment(container, {})
        return run(*(word.replace("s3:/", str(self.folder)) for word in container["args"]), env=env)

    def shards(self) -> list[list["Pod"]]:
        """Returns the pods of each shard, with the master first."""
        roles = {pod: pod.cli("role").split() for pod in self.pods}
        masters = [pod for pod in self.pods if roles[pod][0] == "master"]
        return [[m, *(pod for pod in self.pods if roles[pod][::2][:2] == ["slave", m.port])] for m in masters]


class Pod:
    def __init__(self, namespace: Namespace, number: int) -> None:
        self.namespace = namespace
        self.name = f"cache-balas-{number}"
        self.machine = namespace.machines[number]
        self.zone = namespace.zones.get(self.machine, "")
        self.volume = namespace.folder / self.name
        self.port, self.bus_port, self.http_port = (str(reserve_port(namespace)) for _ in range(3))
        self.address = f"127.0.0.1:{self.port}"

    def start(self) -> None:
        """Starts the container of the present release."""
        namespace = self.namespace
        (self.container,) = namespace.release.pod["spec"]["containers"]
        fields = {
            "metadata.name": self.name,
            "metadata.labels['topology.kubernetes.io/zone']": self.zone,
            "spec.nodeName": self.machine,
        }
        self.env = namespace.environment(self.container, fields)
        self.env |= {"NODE_PORT": self.port, "NODE_HTTP_PORT": self.http_port}
        self.volume.mkdir(exist_ok=True)
        words = map(self.namespace.localize, self.container["args"])
        command = [re.sub(r"\$\((\w+)\)", lambda name: self.env[name[1]], word) for word in words]
        command += ["--tls-port" if "BALASCLI_TLS" in self.env else "--port", self.port, "--bind", "127.0.0.1"]
        command += ["--cluster-port", self.bus_port, "--http-port", self.http_port, "--cluster-seeds", ""]
        self.process = self.namespace.spawn(command, self.env, self.volume / "log")
        wait_until(f"{self.name} answers", lambda: self.cli("ping") == "PONG")

    def log(self) -> str:
        return (self.volume / "log").read_text()

    def execute(self, *command: str, stdin: str = "") -> "subprocess.CompletedProcess[str]":
        words = list(map(self.namespace.localize, command))
        return subprocess.run(words, env=self.env, input=stdin, capture_output=True, text=True, check=False)

    def cli(self, *arguments: str, stdin: str = "") -> str:
        return self.execute("redis-cli", "-p", self.port, *arguments, stdin=stdin).stdout.strip()

    def is_ready(self) -> bool:
        return self.execute(*self.container["readinessProbe"]["exec"]["command"]).returncode == 0

    def start_stop_hook(self) -> Process:
        command = list(map(self.namespace.localize, self.container["lifecycle"]["preStop"]["exec"]["command"]))
        return self.namespace.spawn(command, self.env, self.volume / "log")

    def is_waiting_to_stop(self) -> bool:
        return self.cli("pubsub", "numsub", "balas:stopping").endswith("1")
