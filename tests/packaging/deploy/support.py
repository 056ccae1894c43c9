"""Renders the chart."""

import json
import os
from typing import Any

import yaml

from harness import ROOT
from harness.process import run

CHART = ROOT / "deploy/helm/balas"
BALAS = os.environ["BALAS_BIN"]


class Release:
    """The objects of the release `cache` in the namespace `shop`."""

    def __init__(self, **values: Any) -> None:
        command = [os.environ.get("BALAS_HELM", "helm"), "template", "cache", str(CHART), "-n", "shop", "-f", "-"]
        output = run(*command, stdin=json.dumps(values).encode()) + "\n"
        self.objects: list[Any] = [found for found in yaml.safe_load_all(output) if found]

    def find(self, kind: str, name: str = "cache-balas") -> Any:
        """Returns the first object of a kind whose name begins with `name`."""
        return next(o for o in self.objects if o["kind"] == kind and o["metadata"]["name"].startswith(name))

    @property
    def pod(self) -> Any:
        return self.find("StatefulSet")["spec"]["template"]

    @property
    def job(self) -> Any:
        return self.find("Job", "cache-balas-form")

    @property
    def backup_pod(self) -> Any:
        return self.find("CronJob")["spec"]["jobTemplate"]["spec"]["template"]

    @property
    def config_map(self) -> str:
        return str(self.pod["spec"]["volumes"][0]["configMap"]["name"])

    @property
    def files(self) -> dict[str, str]:
        return dict(self.find("ConfigMap", self.config_map)["data"])

    @property
    def job_files(self) -> dict[str, str]:
        return dict(self.find("ConfigMap", "cache-balas-job")["data"])
