"""What the chart renders, and what it refuses without an installed release."""

import json
import re
import tarfile
import unittest
from typing import Any

import yaml

from harness import ROOT
from harness.process import ToolFailure
from support import CHART, Release

TLS = {"enabled": True, "existingSecret": "certificates"}
GROUP: dict[str, Any] = {"mode": "group"}
NODES = {
    "app.kubernetes.io/name": "balas",
    "app.kubernetes.io/instance": "cache",
    "app.kubernetes.io/component": "node",
}


def pods(release: Release) -> list[Any]:
    return [found["spec"]["template"] for found in release.objects if "template" in found.get("spec", {})]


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
            ({"mode": "sentinel"}, "mode"),
            ({"config": "group-members a:1 b:1 c:1"}, "group-members changes"),
            (GROUP | {"groupName": "two words"}, "groupName"),
            (GROUP | {"masters": 4}, "Remove masters"),
            (GROUP | {"replicasPerMaster": 4}, "Remove masters"),
            (GROUP | {"replicationMode": "sync"}, "need mode=cluster"),
            (GROUP | {"endpointType": "ip"}, "needs mode=cluster"),
            (GROUP | {"config": "cluster-enabled yes"}, "cluster-enabled changes"),
            (GROUP | {"config": "group-members a:1 b:1 c:1"}, "group-members changes"),
            (GROUP | {"config": "group-witness a:1"}, "group-witness changes"),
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
            self.assertEqual([one["name"] for one in found], ["tls", "ca", "balas-tmp"])

    def test_config_follows_the_defaults(self) -> None:
        lines = Release(config="maxmemory 75%\ncluster-node-timeout 9000\n").files["redis.conf"].splitlines()
        self.assertEqual(lines[-2:], ["maxmemory 75%", "cluster-node-timeout 9000"])
        self.assertIn("appendonly yes", lines)

    def test_the_default_replication_mode_is_left_to_the_server(self) -> None:
        self.assertNotIn("replication-mode", Release().files["redis.conf"])
        self.assertEqual(Release(replicationMode="auto").files, Release().files)
        for mode in ["async", "sync"]:
            self.assertIn(f"replication-mode {mode}", Release(replicationMode=mode).files["redis.conf"].splitlines())

    def test_only_a_new_configuration_restarts_the_pods(self) -> None:
        before, larger = Release(), Release(masters=4, replicasPerMaster=2)
        self.assertEqual(larger.pod, before.pod)
        self.assertNotEqual(Release(config="maxmemory 1gb").pod, before.pod)
        self.assertEqual(larger.find("StatefulSet")["spec"]["replicas"], 12)
        # A job cannot be changed, and with --wait, a hook would wait for the pods that it has to add.
        self.assertNotEqual(larger.job["metadata"]["name"], before.job["metadata"]["name"])
        self.assertNotIn("annotations", larger.job["metadata"])

    def test_the_files_of_a_pod_change_only_with_its_template(self) -> None:
        before, other = Release(), Release(config="maxmemory 1gb")
        self.assertNotIn(before.config_map, [found["metadata"]["name"] for found in other.objects])
        self.assertEqual(Release(replicasPerMaster=2, config="min-replicas-to-write 1").files["needed-peers"], "2")

    def test_argo_cd_prunes_a_configmap_last(self) -> None:
        key = "argocd.argoproj.io/sync-options"
        release = Release(commonAnnotations={key: "Delete=false"})
        annotations = release.find("ConfigMap", release.config_map)["metadata"]["annotations"]
        self.assertEqual(annotations[key], "Delete=false,PruneLast=true")

    def test_node_autoscalers_accept_the_default_grace_period(self) -> None:
        self.assertLessEqual(Release().pod["spec"]["terminationGracePeriodSeconds"], 600)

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
        for found in Release().objects + Release(**GROUP).objects:
            self.assertLessEqual(len(found["metadata"]["name"]) - len("cache-balas") + longest_name, 63)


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


class Groups(unittest.TestCase):
    """kubernetes/test_groups.py runs the pods."""

    def test_three_members_and_two_proxies_need_no_job_and_no_permissions(self) -> None:
        release = Release(**GROUP)
        kinds = {"StatefulSet", "Deployment", "Service", "ConfigMap", "Secret", "PodDisruptionBudget"}
        self.assertEqual({found["kind"] for found in release.objects}, kinds)
        members, proxies = release.find("StatefulSet")["spec"], release.find("Deployment")["spec"]
        self.assertEqual((members["replicas"], members["podManagementPolicy"], proxies["replicas"]), (3, "Parallel", 2))
        self.assertEqual(release.pod["spec"]["containers"][0]["args"][:2], ["redis-server", "/etc/balas/redis.conf"])
        self.assertEqual([pod["spec"]["automountServiceAccountToken"] for pod in pods(release)], [False, False])
        budgets = [found["spec"] for found in release.objects if found["kind"] == "PodDisruptionBudget"]
        self.assertEqual(budgets, [{"maxUnavailable": 1, "selector": own["selector"]} for own in (members, proxies)])

    def test_the_proxies_have_the_shipped_configuration_and_no_secret(self) -> None:
        release = Release(**GROUP, tls=TLS, config="group-timeout 20000")
        shipped = (ROOT / "configs/sentinel/haproxy.cfg").read_text()
        self.assertEqual(release.find("ConfigMap", "cache-balas-proxy")["data"]["haproxy.cfg"], shipped)
        pod = release.find("Deployment")["spec"]["template"]["spec"]
        self.assertIn({"name": "CHECK_TIMEOUT", "value": "2000ms"}, pod["containers"][0]["env"])
        self.assertNotIn("secret", json.dumps(pod))

    def test_an_update_of_the_members_keeps_the_proxies(self) -> None:
        changed = Release(**GROUP, image={"tag": "new"}, config="maxmemory 1gb", auth={"password": "new"})
        self.assertEqual(changed.find("Deployment"), Release(**GROUP).find("Deployment"))

    def test_clients_may_reach_the_voters_and_only_members_are_scraped(self) -> None:
        release = Release(**GROUP, networkPolicy={"enabled": True})
        policy = release.find("NetworkPolicy")["spec"]
        self.assertEqual(policy["ingress"][1]["ports"], [{"port": 6379}, {"port": 26379}])
        for pod in pods(release):
            self.assertLessEqual(policy["podSelector"]["matchLabels"].items(), pod["metadata"]["labels"].items())
            self.assertEqual("prometheus.io/scrape" in pod["metadata"]["annotations"], pod == release.pod)

    def test_pods_spread_over_zones(self) -> None:
        strict = {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule"}
        for own, expected in [([], "ScheduleAnyway"), ([strict], "DoNotSchedule")]:
            release = Release(**GROUP, spreadOverZones=True, topologySpreadConstraints=own)
            (constraint,) = release.pod["spec"]["topologySpreadConstraints"]
            self.assertEqual(
                constraint, strict | {"whenUnsatisfiable": expected, "labelSelector": {"matchLabels": NODES}}
            )


class LastRelease(unittest.TestCase):
    def test_upgrades_are_tested_from_the_last_release_in_the_changelog(self) -> None:
        """The first section of the changelog is for the current code."""
        changelog = (ROOT / "CHANGELOG.md").read_text()
        versions = re.findall(r"^(?:## |- \[)(Unreleased|\d+\.\d+\.\d+)", changelog, re.MULTILINE)
        with tarfile.open(ROOT / "tests/packaging/deploy/kubernetes/last-release.tgz") as archive:
            chart = yaml.safe_load(archive.extractfile("balas/Chart.yaml") or "")
        self.assertEqual(chart["version"], versions[1])
