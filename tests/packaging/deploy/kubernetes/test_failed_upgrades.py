"""Upgrades that time out, that Kubernetes refuses, or that follow an unfinished one."""

import unittest
from pathlib import Path
from typing import Any

from control_plane import HELM_3, HELM_4, LAST_CHART, ControlPlane, HelmRelease, Values

from harness.process import ToolFailure
from support import CHART

PLANE = ControlPlane()
REUSE = "--reset-then-reuse-values"
SMALL: Values = {"image": {"tag": "a"}, "resources": {"limits": {"memory": "4Gi"}}, "config": "maxmemory 3gb"}
LARGE: Values = {"image": {"tag": "b"}, "resources": {"limits": {"memory": "16Gi"}}, "config": "maxmemory 12gb"}
BACKUP: Values = {"backup": {"url": "s3://backups/cache"}}


def setUpModule() -> None:
    unittest.enterModuleContext(PLANE).start()


class Helm4(unittest.TestCase):
    helm = HELM_4

    def install(self, values: Values, chart: Path = CHART) -> HelmRelease:
        release = HelmRelease(PLANE, self.helm)
        release.upgrade(values, chart=chart)
        release.set_pods()
        return release

    def times_out(self) -> Any:
        return self.assertRaisesRegex(ToolFailure, "deadline exceeded|timed out|would exceed context deadline")

    def time_out(self, release: HelmRelease, values: Values, chart: Path = CHART) -> None:
        with self.times_out():
            release.upgrade(values, "--wait", "--wait-for-jobs", "--timeout=1s", chart=chart)

    def refuses(self, text: str) -> Any:
        return self.assertRaisesRegex(ToolFailure, text)

    def test_no_upgrade_silently_undoes_one_that_has_timed_out(self) -> None:
        release = self.install(SMALL)
        self.time_out(release, LARGE)
        for updated in [3, 6]:
            release.set_pods(updated)
            for values in [{}, BACKUP]:
                with self.refuses("would undo its config, image.tag, resources.limits.memory"):
                    release.upgrade(values, REUSE)
        with self.refuses("would undo its config, resources.limits.memory"):
            release.upgrade({"image": {"tag": "c"}}, REUSE)
        # A second failure must not hide the first.
        self.time_out(release, LARGE | BACKUP)
        with self.refuses("would undo its config, image.tag, resources.limits.memory.*--revision 3"):
            release.upgrade(BACKUP, REUSE)
        saved = release.helm("get", "values", "cache", "--revision=3", "-o", "yaml")
        release.helm("upgrade", "cache", str(CHART), "-f", "-", stdin=saved)
        release.upgrade({"backup": {"keep": 3}}, REUSE)
        self.assertEqual(release.pod["containers"][0]["image"], "balas:b")
        release.upgrade(SMALL)

    def test_a_stuck_update_can_be_corrected_or_undone(self) -> None:
        for values in [LARGE | {"image": {"tag": "c"}}, SMALL]:
            release = self.install(SMALL)
            self.time_out(release, LARGE)
            release.set_pods(updated=1, ready=5)
            release.upgrade(values)
            self.assertIn(values["config"], release.config)

    def test_a_completed_update_is_undone_by_a_rollback_or_with_the_code(self) -> None:
        release = self.install(SMALL)
        self.time_out(release, LARGE)
        release.set_pods()
        release.upgrade_anyway(SMALL, "--dry-run=server")
        release.helm("rollback", "cache", "1", "--no-hooks")
        release.upgrade(BACKUP, REUSE)
        self.assertIn("maxmemory 3gb", release.config)

    def test_no_upgrade_silently_undoes_a_rollback_that_has_timed_out(self) -> None:
        release = self.install(SMALL)
        release.upgrade(LARGE)
        with self.times_out():
            release.helm("rollback", "cache", "1", "--no-hooks", "--wait", "--timeout=1s")
        release.set_pods()
        with self.refuses("image.tag.*--revision 1"):
            release.upgrade(BACKUP, REUSE)
        release.upgrade(SMALL)

    def test_a_revision_that_was_deleted_from_the_history_counts_as_failed(self) -> None:
        release = self.install(SMALL)
        self.time_out(release, LARGE)
        release.request("DELETE", "secrets/sh.helm.release.v1.cache.v2")
        with self.refuses("would undo its config"):
            release.upgrade(BACKUP, REUSE)

    def test_a_timeout_is_noticed_in_a_release_from_the_last_chart(self) -> None:
        for chart in [LAST_CHART, CHART]:
            release = self.install(SMALL, LAST_CHART)
            self.time_out(release, LARGE, chart)
            release.set_pods()
            with self.refuses("config, image.*resources"):
                release.upgrade(BACKUP, REUSE)
            release.upgrade(LARGE)

    def test_a_refused_statefulset_keeps_its_configuration(self) -> None:
        invalid = LARGE | {"resources": {"requests": {"memory": "16Gi"}, "limits": {"memory": "8Gi"}}}
        for chart in [LAST_CHART, CHART]:
            release = self.install(SMALL, chart)
            before = release.pod, release.get(f"configmaps/{release.config_map}")["data"]
            with self.refuses("is invalid"):
                release.upgrade(invalid)
            self.assertEqual((release.pod, release.get(f"configmaps/{release.config_map}")["data"]), before)
            release.upgrade(LARGE)
            self.assertIn("maxmemory 12gb", release.config)

    def test_a_refused_statefulset_keeps_its_configuration_without_lookup(self) -> None:
        release = HelmRelease(PLANE, self.helm)

        def apply(options: str) -> None:
            objects = release.helm("template", "cache", str(CHART), "--no-hooks", f"--set=auth.password=a,{options}")
            release.kubectl("apply", "-f", "-", stdin=objects)

        apply("config=maxmemory 3gb")
        with self.refuses("is invalid"):
            apply("config=maxmemory 12gb,storage.size=40Gi")
        self.assertIn("maxmemory 3gb", release.config)
        apply("config=maxmemory 12gb")
        self.assertIn("maxmemory 12gb", release.config)

    def test_a_refused_statefulset_is_no_step_of_a_rotation(self) -> None:
        release = self.install({})
        with self.refuses("is invalid"):
            release.upgrade({"auth": {"rotation": "add", "newPassword": "new"}, "priorityClassName": "Not Valid"})
        with self.refuses("add first"):
            release.upgrade({"auth": {"rotation": "switch", "newPassword": "new"}})

    def test_a_rotation_that_was_undone_is_no_step(self) -> None:
        release = self.install({})
        self.time_out(release, {"auth": {"rotation": "add", "newPassword": "new"}})
        release.set_pods(updated=1, ready=5)
        release.upgrade({}, "--reset-values")
        release.set_pods()
        with self.refuses("add first"):
            release.upgrade({"auth": {"rotation": "switch", "newPassword": "new"}})

    def test_backups_resume_after_a_suspension_that_has_timed_out(self) -> None:
        release = self.install(BACKUP)
        self.time_out(release, {"backup": BACKUP["backup"] | {"suspend": True}})
        release.set_pods()
        release.upgrade_anyway(BACKUP)
        self.assertFalse(release.get("cronjobs/cache-balas-backup")["spec"]["suspend"])

    def test_a_configmap_stays_while_a_pod_may_need_it(self) -> None:
        def config_maps() -> set[str]:
            return set(release.items("configmaps")) - {"cache-balas-job"}

        release = self.install({}, LAST_CHART)
        names = [release.config_map]
        for size in range(1, 4):
            release.upgrade({"config": f"maxmemory {size}gb"})
            release.set_pods(updated=1)
            names.append(release.config_map)
            self.assertEqual(config_maps(), set(names))
        release.set_pods()
        release.upgrade({})
        self.assertEqual(config_maps(), {names[-1], release.config_map})
        release.helm("uninstall", "cache")
        self.assertEqual(release.items("configmaps"), {})

    def test_a_step_waits_for_the_rolling_update_of_the_last_one(self) -> None:
        add, names = {"rotation": "add", "newPassword": "new"}, {"endpointType": "hostname"}
        strict = {"replicationMode": "sync", "minSyncReplicas": 1}
        secret = f"cluster-secret {'s' * 32}"
        steps: list[tuple[Values, Values, Values]] = [
            ({}, {"auth": add}, {"auth": add | {"rotation": "switch"}}),
            ({}, names | {"config": "cluster-preferred-endpoint-type ip"}, names),
            ({}, {"config": f"{secret}\ncluster-auth optional"}, {"config": secret}),
            (strict, strict | {"minSyncReplicas": 0}, {"masters": 6, "replicasPerMaster": 0}),
        ]
        for start, first, second in steps:
            with self.subTest(second):
                release = self.install(start)
                release.upgrade(first)
                with self.refuses("rolling update is unfinished"):
                    release.upgrade(second)
                # An unrelated change does not end the wait.
                release.upgrade(first | {"image": {"tag": "other"}})
                release.set_pods(updated=5)
                with self.refuses("rolling update is unfinished"):
                    release.upgrade(second)
                release.upgrade(start, "--dry-run=server")
                release.set_pods()
                release.upgrade(second)

    def test_replicas_count_only_when_they_are_ready(self) -> None:
        release = self.install({"replicasPerMaster": 0})
        release.upgrade({})
        release.set_pods(ready=3)
        for config in ["appenddirname other", "min-replicas-to-write 1"]:
            with self.refuses("all pods are ready"):
                release.upgrade({"config": config})
        release.set_pods()
        release.upgrade({"config": "appenddirname other\nmin-replicas-to-write 1"})

    def test_the_successor_of_an_unfinished_job_finishes_its_move_of_slots(self) -> None:
        def current_job() -> Any:
            job_id = release.get("configmaps/cache-balas-job")["data"]["current-job"]
            return release.get(f"jobs/cache-balas-form-{job_id}")

        release = self.install({})
        self.time_out(release, {"masters": 4})
        for _ in range(2):
            release.upgrade({"masters": 4})
            self.assertIn("BALAS_FORM_REBALANCE", str(current_job()))
        release.request("PATCH", f"jobs/{current_job()['metadata']['name']}/status", {"status": {"succeeded": 1}})
        release.upgrade({"masters": 4})
        self.assertNotIn("BALAS_FORM_REBALANCE", str(current_job()))

    def test_stopped_pods_are_not_removed(self) -> None:
        smaller: list[Values] = [{}, {"allowFewerPods": True}, {"masters": 4, "replicasPerMaster": 0}]
        for chart in [LAST_CHART, CHART]:
            release = self.install({"masters": 4}, chart)
            release.kubectl("scale", "statefulset", "cache-balas", "--replicas=0")
            release.set_pods()
            for values in smaller:
                with self.refuses("back to 8 pods"):
                    release.upgrade(values)
            release.upgrade({"masters": 4}, "--dry-run=server")

    def test_an_installation_leaves_no_old_volume_without_a_pod(self) -> None:
        release = HelmRelease(PLANE, self.helm)
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Gi"}}}
        release.request("POST", "persistentvolumeclaims", {"metadata": {"name": "data-cache-balas-6"}, "spec": spec})
        with self.refuses("data-cache-balas-6"):
            release.upgrade({})
        release.upgrade({"masters": 4})

    def test_the_values_of_the_last_release_work_unchanged(self) -> None:
        rich: Values = SMALL | {
            "masters": 4,
            "replicasPerMaster": 2,
            "replicationMode": "sync",
            "minSyncReplicas": 1,
            "auth": {"password": "old", "rotation": "add", "newPassword": "new"},
            "tls": {"enabled": True, "existingSecret": "certificates"},
            "storage": {"size": "1.5Gi", "className": "fast", "labels": {"a": "b"}},
            "networkPolicy": {"enabled": True},
            "commonAnnotations": {"owner": "shop"},
            "shardWaitSeconds": 86400,
            "extraVolumes": [{"name": name, "emptyDir": {}} for name in ["job", "scripts"]],
        }
        for values in [{}, rich | BACKUP]:
            for option in [REUSE, "--reuse-values", "--reset-values"]:
                release = self.install(values, LAST_CHART)
                config_map = release.config_map
                before = release.config, release.get("secrets/cache-balas")["data"]
                release.upgrade(values if option == "--reset-values" else {}, option)
                self.assertEqual(release.config, before[0])
                self.assertEqual(release.get("secrets/cache-balas")["data"], before[1])
            release.helm("rollback", "cache", "1", "--no-hooks")
            self.assertEqual((release.config_map, release.config), (config_map, before[0]))
            release.upgrade(values)


class Helm3(Helm4):
    helm = HELM_3

    def test_a_limit_that_helm_would_keep_is_undone_only_by_a_rollback(self) -> None:
        release = self.install({})
        self.time_out(release, SMALL)
        release.set_pods(updated=1, ready=5)
        with self.refuses("resources.limits.memory.*helm rollback"):
            release.upgrade({}, "--reset-values")
