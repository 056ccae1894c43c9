"""What the chart renders, and what it refuses."""

import json
import re
import shutil
import tempfile
import unittest
from contextlib import nullcontext
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from harness.process import ToolFailure
from support import CHART, Release

TLS = {"enabled": True, "existingSecret": "certificates"}
NODES = {
    "app.kubernetes.io/name": "balas",
    "app.kubernetes.io/instance": "cache",
    "app.kubernetes.io/component": "node",
}


def pods(release: Release) -> list[Any]:
    return [found["spec"]["template"] for found in release.objects if "template" in found.get("spec", {})]


def confirmed_release(**values: Any) -> Release:
    try:
        return Release(**values)
    except ToolFailure as refusal:
        return Release(**values, confirmUpgrade=re.findall(r"risk-\w{6}", str(refusal))[0])


class Values(unittest.TestCase):
    def test_the_schema_lists_exactly_the_values(self) -> None:
        schema = json.loads((CHART / "values.schema.json").read_text())
        values = yaml.safe_load((CHART / "values.yaml").read_text())

        def compare(path: str, rule: Any, value: Any) -> None:
            self.assertIs(rule["additionalProperties"], False, path)
            self.assertEqual(set(rule["properties"]), set(value), path)
            for name, inner in rule["properties"].items():
                if "properties" in inner and value[name]:
                    compare(f"{path}.{name}", inner, value[name])

        compare("", schema, values | {"global": {}, "enabled": True})

    def test_wrong_values_are_refused_by_name(self) -> None:
        cases: list[tuple[dict[str, Any], str]] = [
            ({"replicas": 2}, "replicas"),
            ({"tls": {"enable": True}}, "enable"),
            ({"resources": {"limit": {"memory": "1Gi"}}}, "limit"),
            ({"podAnnotations": {"port": 1}}, "podAnnotations"),
            ({"backup": {"url": "/data"}}, "url"),
            ({"masters": 2}, "masters"),
            ({"auth": {"rotation": "add"}}, "needs auth.newPassword"),
            ({"auth": {"rotation": "add", "newPassword": "new\n"}}, "line feed"),
            ({"tls": {"enabled": True}}, "needs tls.existingSecret"),
            ({"tls": {"existingSecret": "certificates"}}, "without tls.enabled"),
            ({"minSyncReplicas": 2}, "minSyncReplicas"),
        ]
        for values, text in cases:
            with self.subTest(values), self.assertRaisesRegex(ToolFailure, text):
                Release(**values)

    def test_config_must_not_break_the_pods(self) -> None:
        Release(config="include /vault/secrets/a.conf")
        for name, wrong, right in [
            ("bind", "127.0.0.1 -::1", "* -::*"),
            ("bind", "10.0.0.0", "0.0.0.0"),
            ("port", "7000", "6379"),
            ("bind", '"::1" "127.0.0.1"', '"0.0.0.0" "::"'),
            ("cluster-announce-bus-port", "17000", "17000\ncluster-port 17000"),
            ("cluster-announce-tls-port", "6380", "6380\ntls-port 6380"),
            ("cluster-announce-ip", "127.0.0.1", '""'),
            ("cluster-seeds", '""', "cache-balas-nodes other"),
            ("daemonize", "yes", "no"),
        ]:
            Release(config=f"{name} {right}")
            with self.subTest(name), self.assertRaisesRegex(ToolFailure, f"{name} changes"):
                Release(config=f"{name} {wrong}")

    def test_a_tag_can_be_a_number(self) -> None:
        for tag in ["v1", 20261231]:
            self.assertEqual(Release(image={"tag": tag}).pod["spec"]["containers"][0]["image"], f"balas:{tag}")

    def test_a_backup_can_get_the_ca_of_its_store(self) -> None:
        volume, mount = {"name": "ca", "configMap": {"name": "ca"}}, {"name": "ca", "mountPath": "/ca"}
        backup = {"url": "s3://b", "extraVolumes": [volume], "extraVolumeMounts": [mount]}
        pod = Release(tls=TLS, backup=backup).backup_pod["spec"]
        for found in pod["volumes"], pod["containers"][0]["volumeMounts"]:
            self.assertEqual([one["name"] for one in found], ["tls", "ca"])

    def test_config_follows_the_defaults(self) -> None:
        lines = Release(config="maxmemory 75%\ncluster-node-timeout 9000\n").files["redis.conf"].splitlines()
        self.assertEqual(lines[-2:], ["maxmemory 75%", "cluster-node-timeout 9000"])
        self.assertIn("appendonly yes", lines)

    def test_only_a_new_configuration_restarts_the_pods(self) -> None:
        before, larger = Release(), Release(masters=4, replicasPerMaster=2)
        self.assertEqual(larger.pod, before.pod)
        self.assertNotEqual(Release(config="maxmemory 1gb").pod, before.pod)
        self.assertEqual(larger.find("StatefulSet")["spec"]["replicas"], 12)
        # A job cannot be changed, and with --wait, a hook would wait for the pods that it has to add.
        self.assertNotEqual(larger.job["metadata"]["name"], before.job["metadata"]["name"])
        self.assertNotIn("annotations", larger.job["metadata"])

    def test_a_pod_has_time_to_stop_after_its_wait(self) -> None:
        pod = Release(shardWaitSeconds=2_000_000, terminationGracePeriodSeconds=30).pod["spec"]
        (container,) = pod["containers"]
        self.assertEqual(container["lifecycle"]["preStop"]["exec"]["command"][:2], ["timeout", "2000000"])
        self.assertEqual(pod["terminationGracePeriodSeconds"], 2_000_030)
        self.assertEqual(container["livenessProbe"]["terminationGracePeriodSeconds"], 30)
        self.assertNotIn("lifecycle", Release(shardWaitSeconds=0).pod["spec"]["containers"][0])

    def test_a_policy_without_peers_admits_only_the_release(self) -> None:
        policy = Release(networkPolicy={"enabled": True, "clients": []}).find("NetworkPolicy")["spec"]
        self.assertEqual(policy["ingress"], [{"from": [{"podSelector": policy["podSelector"]}]}])

    def test_only_the_pod_of_a_backup_gets_the_credentials_of_the_store(self) -> None:
        backup = {"url": "s3://b/c", "keepFor": "30d", "existingSecret": "store", "serviceAccountName": "saver"}
        before, release = Release(), Release(backup=backup)
        self.assertNotIn("CronJob", [found["kind"] for found in before.objects])
        self.assertEqual(release.pod, before.pod)
        self.assertEqual(release.backup_pod["metadata"], release.job["spec"]["template"]["metadata"])
        self.assertEqual(release.backup_pod["spec"]["serviceAccountName"], "saver")
        (container,) = release.backup_pod["spec"]["containers"]
        expected = ["s3://b/c", "--series=shop/cache-balas", "--dated", "--keep=7", "--keep-for=30d"]
        self.assertEqual(container["args"][-5:], expected)
        self.assertEqual(container["envFrom"], [{"secretRef": {"name": "store"}}])

    def test_the_series_of_backups_has_the_namespace(self) -> None:
        for series, expected in [("", "[a-z]+/cache-balas"), ("east", "east")]:
            (container,) = Release(backup={"url": "s3://b", "series": series}).backup_pod["spec"]["containers"]
            self.assertRegex(" ".join(container["args"]), f" --series={expected} ")

    def test_names_fit_into_63_characters(self) -> None:
        longest_name = 48
        for found in Release().objects:
            self.assertLessEqual(len(found["metadata"]["name"]) - len("cache-balas") + longest_name, 63)


class Upgrades(unittest.TestCase):
    def setUp(self) -> None:
        self.render = cache(lambda values: confirmed_release(**json.loads(values)))
        # In this copy, the installed objects come from the values instead of Kubernetes.
        self.chart = Path(self.enterContext(tempfile.TemporaryDirectory()), "balas")
        shutil.copytree(CHART, self.chart)
        lookup = r'lookup "\S+" ("\w+") \S+ (\(.*?\))'
        for checks in self.chart / "templates/checks.yaml", self.chart / "templates/risks.yaml":
            checks.write_text(re.sub(lookup, r"dig \1 \2 dict $.Values.global", checks.read_text()))

    def upgrade(self, before: dict[str, Any], after: dict[str, Any], ready_pods: int = 6) -> None:
        """The secret `own` is a copy of that of the chart, and `other` has the password `other`."""
        release = self.render(json.dumps(before))
        release.find("StatefulSet")["status"] = {"readyReplicas": ready_pods}
        installed = {found["kind"]: {found["metadata"]["name"]: found} for found in release.objects}
        secrets = installed.setdefault("Secret", {})
        secrets |= {"own": secrets.get("cache-balas", {}), "other": {"data": {"password": "b3RoZXI="}}}
        secrets |= {"certificates": {"data": {"ca.crt": "YWFh", "new": "YmJi", "both": "YWFhYmJi"}}}
        secrets |= {"foreign": {"data": {"ca.crt": "YmJi"}}}
        Release(self.chart, **after, **{"global": installed})

    def expect(self, before: dict[str, Any], after: dict[str, Any], refusal: str, ready_pods: int = 6) -> None:
        outcome = self.assertRaisesRegex(ToolFailure, refusal) if refusal else nullcontext()
        with self.subTest(before=before, after=after), outcome:
            self.upgrade(before, after, ready_pods)

    def test_each_value_is_refused_or_has_a_reason_to_pass(self) -> None:
        tls, add = {"tls": TLS}, {"auth": {"rotation": "add", "newPassword": "new"}}
        refused: dict[str, tuple[dict[str, Any], Any, str]] = {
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
            "extraVolumeMounts": ({"replicasPerMaster": 0}, [{"name": "a", "mountPath": "/data/appendonlydir"}], "AOF"),
        }
        passed = {
            "The nodes work as before": """allowFewerPods confirmUpgrade metrics.annotations metrics.serviceMonitor
                backup job service.labels service.annotations commonLabels commonAnnotations podLabels
                podAnnotations spreadOverZones""",
            "A wrong value stops the update at its first pod": """image.repository image.tag image.pullPolicy
                image.pullSecrets tls.certKey tls.keyKey resources priorityClassName serviceAccountName nodeSelector
                tolerations affinity topologySpreadConstraints extraVolumes extraEnv podSecurityContext""",
            "The right value depends on the clients or the data": """tls.authClients networkPolicy.enabled
                networkPolicy.clients networkPolicy.monitoring networkPolicy.extraEgress shardWaitSeconds
                terminationGracePeriodSeconds""",
            "Kubernetes refuses a change": "storage.size storage.className storage.labels storage.annotations",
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
        self.assertEqual(Release(replicasPerMaster=2, config="min-replicas-to-write 1").files["needed-peers"], "2")

    def test_a_code_confirms_one_upgrade(self) -> None:
        with self.assertRaisesRegex(ToolFailure, "delete all pods") as refusal:
            self.upgrade({}, {"tls": TLS})
        confirmed = {"tls": TLS, "confirmUpgrade": re.findall(r"risk-\w{6}", str(refusal.exception))[0]}
        self.expect({}, confirmed, "")
        self.expect({}, confirmed | {"config": "dir /other"}, "dir changes")
        self.render("{}").find("StatefulSet")["metadata"]["generation"] = 3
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
        self.expect(four | allowed, allowed, "")


class Production(unittest.TestCase):
    """A release that sets everything."""

    release: Release

    @classmethod
    def setUpClass(cls) -> None:
        spread = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}
        cls.release = Release(
            tls=TLS | {"authClients": True, "caKey": "root.pem"},
            commonLabels={"team": "shop", "app.kubernetes.io/name": "other"},
            commonAnnotations={"owner": "shop"},
            podLabels={"tier": "cache", "app.kubernetes.io/component": "other"},
            podAnnotations={"backup": "true"},
            service={"labels": {"public": "no"}, "annotations": {"mode": "Auto"}},
            job={"podLabels": {"sidecar": "false"}, "podAnnotations": {"inject": "disabled"}},
            priorityClassName="high",
            serviceAccountName="cache",
            affinity={"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": []}},
            topologySpreadConstraints=[spread, spread | {"labelSelector": {"matchLabels": {"team": "shop"}}}],
            extraVolumes=[{"name": "users", "secret": {"secretName": "users"}}],
            extraVolumeMounts=[{"name": "users", "mountPath": "/etc/users"}],
            extraEnv=[{"name": "TZ", "value": "UTC"}],
            metrics={"serviceMonitor": {"enabled": True, "endpoint": {"interval": "5s"}}},
            networkPolicy={"enabled": True, "monitoring": [{"namespaceSelector": {}}], "extraEgress": [{"to": []}]},
        )

    def test_labels_and_annotations(self) -> None:
        for found in self.release.objects + pods(self.release):
            self.assertEqual(found["metadata"]["labels"]["team"], "shop")
            self.assertEqual(found["metadata"]["annotations"]["owner"], "shop")
        for found, label, annotation in [
            (self.release.pod, "tier", "backup"),
            (self.release.find("Service"), "public", "mode"),
            (self.release.job["spec"]["template"], "sidecar", "inject"),
        ]:
            self.assertIn(label, found["metadata"]["labels"])
            self.assertIn(annotation, found["metadata"]["annotations"])

    def test_selectors_find_the_nodes_and_no_job(self) -> None:
        selected = [pod for pod in pods(self.release) if NODES.items() <= pod["metadata"]["labels"].items()]
        self.assertEqual(selected, [self.release.pod])
        self.assertEqual(self.release.find("Service")["spec"]["selector"], NODES)
        self.assertEqual(self.release.find("PodDisruptionBudget")["spec"]["selector"], {"matchLabels": NODES})

    def test_what_kubernetes_cannot_change_is_as_in_earlier_releases(self) -> None:
        spec = self.release.find("StatefulSet")["spec"]
        self.assertEqual(spec["selector"], {"matchLabels": NODES})
        self.assertEqual((spec["serviceName"], spec["podManagementPolicy"]), ("cache-balas-nodes", "Parallel"))
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Gi"}}}
        self.assertEqual(spec["volumeClaimTemplates"], [{"metadata": {"name": "data"}, "spec": claim}])

    def test_scheduling(self) -> None:
        for pod in pods(self.release):
            self.assertEqual((pod["spec"]["priorityClassName"], pod["spec"]["serviceAccountName"]), ("high", "cache"))
            self.assertIn("nodeAffinity", pod["spec"]["affinity"])
        spec = self.release.pod["spec"]
        self.assertIn("podAntiAffinity", spec["affinity"])
        selectors = [constraint["labelSelector"]["matchLabels"] for constraint in spec["topologySpreadConstraints"]]
        self.assertEqual(selectors, [NODES, {"team": "shop"}])

    def test_extra_volumes_and_variables(self) -> None:
        spec = self.release.pod["spec"]
        self.assertEqual([volume["name"] for volume in spec["volumes"]], ["config", "tls", "users"])
        (container,) = spec["containers"]
        self.assertEqual([mount["name"] for mount in container["volumeMounts"]], ["data", "config", "tls", "users"])
        self.assertIn({"name": "TZ", "value": "UTC"}, container["env"])

    def test_tls_has_host_names_that_a_certificate_can_list(self) -> None:
        domain = "cache-balas-nodes.shop.svc.cluster.local"
        self.assertIn(f"$(POD_NAME).{domain}", self.release.pod["spec"]["containers"][0]["args"])
        self.assertIn("cluster-preferred-endpoint-type hostname\n", self.release.files["redis.conf"])
        (endpoint,) = self.release.find("ServiceMonitor")["spec"]["endpoints"]
        self.assertEqual((endpoint["port"], endpoint["scheme"], endpoint["interval"]), ("http", "https", "5s"))
        wanted = {
            "serverName": f"cache-balas-0.{domain}",
            "ca": {"secret": {"name": "certificates", "key": "root.pem"}},
            "cert": {"secret": {"name": "certificates", "key": "tls.crt"}},
            "keySecret": {"name": "certificates", "key": "tls.key"},
        }
        self.assertEqual(endpoint["tlsConfig"], wanted)

    def test_network_policy(self) -> None:
        policy = self.release.find("NetworkPolicy")["spec"]
        for pod in pods(self.release):
            self.assertLessEqual(policy["podSelector"]["matchLabels"].items(), pod["metadata"]["labels"].items())
        own = [{"podSelector": policy["podSelector"]}]
        clients = {"from": [{"podSelector": {}}], "ports": [{"port": 6379}]}
        monitoring = {"from": [{"namespaceSelector": {}}], "ports": [{"port": 9121}]}
        self.assertEqual(policy["ingress"], [{"from": own}, clients, monitoring])
        dns = {"ports": [{"port": 53, "protocol": "UDP"}, {"port": 53, "protocol": "TCP"}]}
        self.assertEqual(policy["egress"], [{"to": own}, dns, {"to": []}])
