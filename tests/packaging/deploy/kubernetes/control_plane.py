"""A real API server on loopback, and Helm releases in it."""

import json
import os
import re
import secrets
import ssl
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from itertools import count
from pathlib import Path
from typing import Any

from harness.process import Process, ToolFailure, run
from harness.server import reserve_port, temporary_folder
from harness.waiting import PATIENCE_SECONDS, wait_until
from support import CHART

PEERS = Path(os.environ["BALAS_PEERS"])
PROGRAMS = PEERS / "kubernetes/bin"
# The newest Helm that is tested, and the oldest that the manual names.
HELM_4, HELM_3 = PROGRAMS / "helm", PEERS / "helm3/bin/helm"
LAST_CHART = Path(__file__).with_name("last-release.tgz")

Values = dict[str, Any]


class ControlPlane(ExitStack):
    """etcd and kube-apiserver, until the end of a `with` block. Nothing changes the status of an object by itself."""

    def start(self) -> "ControlPlane":
        self.folder = temporary_folder(self)
        self.env = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "KUBECONFIG": f"{self.folder}/config"}
        self.numbers = count()
        with ExitStack() as reservations:
            store, peer = (f"http://127.0.0.1:{reserve_port(reservations)}" for _ in range(2))
            self._port = reserve_port(reservations)
        self._token = secrets.token_hex()
        certificate = self.folder / "apiserver.crt"
        cluster = {"server": f"https://127.0.0.1:{self._port}", "certificate-authority": str(certificate)}
        config = {
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }
        (self.folder / "config").touch(0o600)
        (self.folder / "config").write_text(json.dumps({"apiVersion": "v1", "kind": "Config"} | config))
        (self.folder / "tokens").write_text(f"{self._token},admin,admin,system:masters\n")
        run("openssl", "genrsa", "-out", f"{self.folder}/key", "2048")
        self._spawn(
            f"etcd --listen-client-urls={store} --advertise-client-urls={store} --listen-peer-urls={peer}"
            f" --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}"
        )
        self._spawn(
            f"kube-apiserver --etcd-servers={store} --bind-address=127.0.0.1 --advertise-address=127.0.0.1"
            f" --secure-port={self._port} --endpoint-reconciler-type=none --cert-dir=. --token-auth-file=tokens"
            " --service-account-key-file=key --service-account-signing-key-file=key --service-account-issuer=test"
            " --service-cluster-ip-range=10.96.0.0/20"
        )
        wait_until("the API server is ready", lambda: self.kubectl("get", "--raw", "/readyz"), 1)
        self._tls = ssl.create_default_context(cafile=certificate)
        return self

    def start_controllers(self) -> None:
        """Starts the controllers that create and delete pods. They listen on no port."""
        self._spawn(
            "kube-controller-manager --kubeconfig=config --secure-port=0 --leader-elect=false"
            " --controllers=statefulset,deployment,replicaset,job,disruption,pvc-protection"
            ",garbagecollector,serviceaccount"
        )

    def _spawn(self, line: str) -> None:
        program, *options = line.split()
        process = Process([PROGRAMS / program, *options], self.folder, self.folder / f"{program}.log", self.env)
        self.callback(process.kill)

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run(str(PROGRAMS / "kubectl"), *arguments, stdin=stdin.encode(), env=self.env)

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """Returns the reply of the API server, or None if the object does not exist."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        with closing(HTTPSConnection("127.0.0.1", self._port, timeout=PATIENCE_SECONDS, context=self._tls)) as link:
            link.request(method, path, None if body is None else json.dumps(body), headers)
            response = link.getresponse()
            reply = json.load(response)
        if response.status >= 300 and response.status != 404:
            raise ToolFailure(f"{method} {path}: {reply['message']}")
        return None if response.status == 404 else reply


class HelmRelease:
    """The release `cache` in a new namespace, which enforces the Pod Security Standard `restricted`."""

    def __init__(self, plane: ControlPlane, helm: Path = HELM_4) -> None:
        self.plane, self._helm = plane, helm
        self.namespace = f"test-{next(plane.numbers)}"
        metadata = {"name": self.namespace, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
        plane.request("POST", "/api/v1/namespaces", {"metadata": metadata})

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """`path` is below the namespace, such as `statefulsets/cache-balas`."""
        groups = {"statefulsets": "apis/apps", "jobs": "apis/batch", "cronjobs": "apis/batch"}
        groups["poddisruptionbudgets"] = "apis/policy"
        group = groups.get(path.split("/")[0], "api")
        return self.plane.request(method, f"/{group}/v1/namespaces/{self.namespace}/{path}", body)

    def get(self, path: str) -> Any:
        return self.request("GET", path)

    def items(self, kind: str) -> dict[str, Any]:
        return {item["metadata"]["name"]: item for item in self.get(kind)["items"]}

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.plane.kubectl("-n", self.namespace, *arguments, stdin=stdin)

    def helm(self, *arguments: str, stdin: str = "") -> str:
        return run(str(self._helm), "-n", self.namespace, *arguments, stdin=stdin.encode(), env=self.plane.env)

    def upgrade(self, values: Values, *options: str, chart: Path = CHART) -> None:
        """Installs or upgrades with a values file."""
        # Helm would take an empty file for a request to reuse the values.
        if not any("reuse-values" in option for option in options):
            options += ("--reset-values",)
        self.helm("upgrade", "--install", "cache", str(chart), "-f", "-", *options, stdin=json.dumps(values))

    def upgrade_anyway(self, values: Values, *options: str) -> None:
        """Confirms the risks, if there are any."""
        try:
            self.upgrade(values, *options)
        except ToolFailure as refusal:
            if not (codes := re.findall(r"risk-\w{6}", str(refusal))):
                raise
            self.upgrade(values | {"confirmUpgrade": codes[0]}, *options)

    def set_pods(self, updated: int | None = None, ready: int | None = None) -> None:
        """Sets the status of the StatefulSet, as its controller would. By default, all pods are updated and ready."""
        found = self.get("statefulsets/cache-balas")
        pods = found["spec"]["replicas"]
        status = {"observedGeneration": found["metadata"]["generation"], "replicas": pods}
        status["updatedReplicas"] = pods if updated is None else updated
        status["readyReplicas"] = status["availableReplicas"] = pods if ready is None else ready
        self.request("PATCH", "statefulsets/cache-balas/status", {"status": status})

    @property
    def pod(self) -> Any:
        return self.get("statefulsets/cache-balas")["spec"]["template"]["spec"]

    @property
    def config_map(self) -> str:
        """The name of the ConfigMap that a new pod gets."""
        return str(self.pod["volumes"][0]["configMap"]["name"])

    @property
    def config(self) -> str:
        """The redis.conf that a new pod gets, without its comments."""
        lines = self.get(f"configmaps/{self.config_map}")["data"]["redis.conf"].splitlines(keepends=True)
        return "".join(line for line in lines if not line.startswith("#"))
