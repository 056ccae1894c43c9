"""The changes that the chart refuses, because of what is installed."""

import json
import re
import unittest
from base64 import b64decode
from contextlib import nullcontext
from functools import cache
from typing import Any

import yaml
from control_plane import LAST_CHART, ControlPlane, HelmRelease

from harness.process import ToolFailure
from support import CHART

PLANE = ControlPlane()
TLS = {"enabled": True, "existingSecret": "certificates"}
GROUP = {"mode": "group"}


def setUpModule() -> None:
    unittest.enterModuleContext(PLANE).start()


@cache
def installed(values: str) -> HelmRelease:
    """The secret `own` is a copy of that of the chart, and `other` has the password `other`."""
    release = HelmRelease(PLANE)
    release.upgrade_anyway(json.loads(values))
    own = release.get("secrets/cache-balas") or {"data": {}}
    for name, data in {
        "own": {key: b64decode(text).decode() for key, text in own["data"].items()},
        "other": {"password": "other"},
        "certificates": {"ca.crt": "aaa", "new": "bbb", "both": "aaabbb"},
        "foreign": {"ca.crt": "bbb"},
    }.items():
        release.request("POST", "secrets", {"metadata": {"name": name}, "stringData": data})
    return release


class Upgrades(unittest.TestCase):
    def upgrade(self, before: dict[str, Any], after: dict[str, Any], ready_pods: int | None = None) -> None:
        release = installed(json.dumps(before))
        release.set_pods(ready=ready_pods)
        release.upgrade(after, "--dry-run=server")

    def expect(
        self, before: dict[str, Any], after: dict[str, Any], refusal: str, ready_pods: int | None = None
    ) -> None:
        outcome = self.assertRaisesRegex(ToolFailure, refusal) if refusal else nullcontext()
        with self.subTest(before=before, after=after), outcome:
            self.upgrade(before, after, ready_pods)

    def test_each_value_is_refused_or_has_a_reason_to_pass(self) -> None:
        tls, add = {"tls": TLS}, {"auth": {"rotation": "add", "newPassword": "new"}}
        refused: dict[str, tuple[dict[str, Any], Any, str]] = {
            "mode": ({}, "group", "mode cannot change"),
            "groupName": (GROUP, "jobs", "group-name changes"),
            "masters": ({"masters": 4}, 3, "remove pods"),
            "replicasPerMaster": ({}, 0, "remove pods"),
            "replicationMode": ({"config": "min-sync-replicas 2"}, "sync", "no write"),
            "minSyncReplicas": ({}, 2, "no write"),
            "auth.password": ({}, "new", "another password"),
            "auth.existingSecret": ({}, "other", "another password"),
            "auth.rotation": ({"auth": {"newPassword": "new"}}, "switch", "add first"),
            "auth.newPassword": (add, "other", "cannot change"),
            "tls.enabled": (tls, False, "delete all pods"),
            "tls.existingSecret": (tls, "foreign", "The CA changes"),
            "tls.caKey": (tls, "new", "The CA changes"),
            "endpointType": ({}, "hostname", "redirect"),
            "clusterDomain": (tls, "other", "clusterDomain"),
            "config": ({}, "dir /other", "dir changes"),
            "storage.size": ({}, "40Gi", "storage.size cannot change"),
            "storage.className": ({}, "fast", "storage.className cannot change"),
            "storage.labels": ({}, {"a": "b"}, "storage.labels.a cannot change"),
            "storage.annotations": ({}, {"a": "b"}, "storage.annotations.a cannot change"),
            "extraVolumeMounts": ({"replicasPerMaster": 0}, [{"name": "a", "mountPath": "/data/appendonlydir"}], "AOF"),
        }
        passed = {
            "The nodes work as before": """allowFewerPods confirmUpgrade metrics.annotations metrics.serviceMonitor
                backup job service.labels service.annotations commonLabels commonAnnotations podLabels
                podAnnotations spreadOverZones proxy""",
            "A wrong value stops the update at its first pod": """image.repository image.tag image.pullPolicy
                image.pullSecrets tls.certKey tls.keyKey resources priorityClassName serviceAccountName nodeSelector
                tolerations affinity topologySpreadConstraints extraVolumes extraEnv podSecurityContext
                auth.enabled""",
            "The right value depends on the clients or the data": """tls.authClients networkPolicy.enabled
                networkPolicy.clients networkPolicy.monitoring networkPolicy.extraEgress shardWaitSeconds
                terminationGracePeriodSeconds""",
        }
        listed = [*refused, *" ".join(passed.values()).split()]
        paths = []
        for name, value in yaml.safe_load((CHART / "values.yaml").read_text()).items():
            is_group = name not in listed and value and isinstance(value, dict)
            paths += [f"{name}.{inner}" for inner in value] if is_group else [name]
        self.assertCountEqual(paths, listed)
        for path, (before, value, refusal) in refused.items():
            name, _, inner = path.partition(".")
            self.expect(before, before | {name: before.get(name, {}) | {inner: value} if inner else value}, refusal)
        self.expect(tls, {"tls": TLS | {"caKey": "both"}}, "")

    def test_directives(self) -> None:
        for replicas, before, after, refusal in [
            (1, "", " PORT\t7000\nhttp-port 0\ncluster-enabled no", "cluster-enabled ch.* http-port ch.* port ch"),
            (1, "port 7000\nhttp-port 0", "appendonly no\ncluster-databases 2\ntls-port 6380", ""),
            (1, "", "cluster-announce-ip 127.0.0.1\ncluster-config-file a", "announce-ip ch.*forget"),
            (1, "cluster-databases 2", "shutdown-on-sigterm save", "must be empty.*handover"),
            (1, "", "cluster-preferred-endpoint-type hostname\nmin-slaves-to-write 2", "redirect.*no write"),
            (1, "", "include /a\ncluster-port 17000", "cluster-port ch.*include ch"),
            (1, "include /a", "include /a\nmaxmemory 1gb", ""),
            (1, "appendonly no", "appenddirname a", ""),
            (0, "", 'dir "/data/"\nappendonly YES\ncluster-config-file /data/nodes.conf\ndbfilename a\n# port 1', ""),
            (0, "", "appendonly no", ""),
            (0, 'save ""', "appendonly no", "old data"),
            (0, "appendonly no", "", "old data"),
            (0, "", "appendonly no\ndbfilename a", "old data"),
            (0, "", "appenddirname a\nappendfilename a", "appenddirname ch.*appendfilename ch"),
        ]:
            size = {"replicasPerMaster": replicas}
            self.expect(size | {"config": before}, size | {"config": after}, refusal)
        mounts = [{"name": "more", "mountPath": "/etc/More/"}]
        self.expect({}, {"config": "include /etc/More/a.conf", "extraVolumeMounts": mounts}, "")

    def test_a_group_keeps_its_mode_and_its_members(self) -> None:
        cases: list[tuple[dict[str, Any], str]] = [
            ({"mode": "cluster"}, "this release is a group"),
            ({"clusterDomain": "other"}, "not belong to the same group"),
            ({"config": "group-name jobs"}, "not belong to the same group"),
            ({"tls": TLS}, "delete all pods"),
            ({"auth": {"password": "new"}}, "another password"),
            ({"config": "dir /other"}, "dir changes"),
            ({"config": "min-replicas-to-write 3"}, "no write"),
            ({"config": "min-replicas-to-write 2\ngroup-timeout 9000\nappendonly no"}, ""),
        ]
        for after, refusal in cases:
            self.expect(GROUP, GROUP | after, refusal)
        self.expect(GROUP, GROUP | {"config": "appenddirname a"}, "none. Wait until all pods", ready_pods=2)

    def test_a_release_of_the_last_chart_stays_a_cluster(self) -> None:
        release = HelmRelease(PLANE)
        release.upgrade({}, chart=LAST_CHART)
        release.set_pods()
        with self.assertRaisesRegex(ToolFailure, "this release is a cluster"):
            release.upgrade(GROUP)
        release.upgrade({}, "--reuse-values")
        self.assertIn("cluster-enabled yes", release.config)
        release.helm("uninstall", "cache")
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Gi"}}}
        release.request("POST", "persistentvolumeclaims", {"metadata": {"name": "data-cache-balas-3"}, "spec": claim})
        with self.assertRaisesRegex(ToolFailure, "earlier installation"):
            release.upgrade(GROUP)

    def test_a_code_confirms_one_upgrade(self) -> None:
        with self.assertRaisesRegex(ToolFailure, "delete all pods") as refusal:
            self.upgrade({}, {"tls": TLS})
        confirmed = {"tls": TLS, "confirmUpgrade": re.findall(r"risk-\w{6}", str(refusal.exception))[0]}
        self.expect({}, confirmed, "")
        self.expect({}, confirmed | {"config": "dir /other"}, "dir changes")
        installed("{}").request("PATCH", "statefulsets/cache-balas", {"spec": {"minReadySeconds": 11}})
        self.expect({}, confirmed, "delete all pods")

    def test_old_and_new_pods_must_accept_each_other(self) -> None:
        idle = {"password": "old", "newPassword": "new"}
        add, switch, end = idle | {"rotation": "add"}, idle | {"rotation": "switch"}, {"password": "new"}
        own, other = {"existingSecret": "own"}, {"existingSecret": "other"}
        for before, after, refusal in [
            ({"password": "old"}, add, ""),
            (add, switch, ""),
            (add, idle, ""),
            (switch, end, ""),
            (switch | end, own, ""),
            (idle, switch, "add first"),
            (idle, add | end, "cannot change"),
            (add, add | {"newPassword": "other"}, "cannot change"),
            (add, end, "switch first"),
            (add | end, own, "switch first"),
            (switch, idle, "To end the rotation"),
            (idle, own, ""),
            (other, {"password": "other"}, ""),
            (idle, {"existingSecret": "missing"}, ""),
            ({"existingSecret": "missing"}, end, ""),
            (idle, end, "another password"),
            (idle, other, "another password"),
            (other, {}, "another password"),
        ]:
            self.expect({"auth": before}, {"auth": after}, refusal)

    def test_redirects_name_hosts_only_while_all_pods_announce_them(self) -> None:
        names = {"endpointType": "hostname"}
        between = names | {"config": "cluster-preferred-endpoint-type ip"}
        for one, other, refusal in [({}, names, "redirect"), ({}, between, ""), (between, names, "")]:
            self.expect(one, other, refusal)
            self.expect(other, one, refusal)

    def test_shards_keep_the_replicas_that_their_pods_need(self) -> None:
        strict, spread = {"replicationMode": "sync", "minSyncReplicas": 1}, {"masters": 6, "replicasPerMaster": 0}
        self.expect(strict, spread, "Lower minSyncReplicas")
        self.expect(strict | {"minSyncReplicas": 0}, spread, "")
        self.expect(spread, strict, "Raise minSyncReplicas")
        self.expect({"replicasPerMaster": 0}, strict | {"masters": 4}, "")
        self.expect(strict | {"masters": 4}, strict | {"allowFewerPods": True}, "")

    def test_pods_must_leave_the_cluster_before_they_are_removed(self) -> None:
        four, allowed = {"masters": 4}, {"allowFewerPods": True}
        self.expect(four, {}, "allowFewerPods")
        self.expect(four, allowed, "", ready_pods=7)
        self.expect(four | allowed, allowed, "still in the cluster", ready_pods=7)
        self.expect(four | allowed, allowed, "", ready_pods=6)
