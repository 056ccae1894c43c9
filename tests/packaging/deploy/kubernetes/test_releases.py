"""Whole releases: Helm, the API server and the controllers are real, and the pods are local processes."""

import re
import threading
import time
import unittest
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from itertools import cycle
from pathlib import Path

from control_plane import LAST_CHART, PEERS, ControlPlane, HelmRelease, Values
from runner import Runner

from harness.process import ToolFailure, run
from harness.store import Store
from harness.waiting import wait_until
from support import BALAS, CHART

PLANE = ControlPlane()
WAIT = ["--wait", "--wait-for-jobs", "--timeout=10m"]
VALUES: Values = {"auth": {"password": "secret"}, "config": "repl-diskless-sync-delay 0"}
KEYS = [f"key:{number}" for number in range(300)]


def setUpModule() -> None:
    unittest.enterModuleContext(PLANE).start().start_controllers()


class Cluster:
    """A release whose pods run."""

    def __init__(self, test: unittest.TestCase, values: Values, chart: Path = CHART) -> None:
        self.release = HelmRelease(PLANE)
        self.runner = test.enterContext(Runner(self.release))
        self.release.upgrade(values, *WAIT, chart=chart)

    def balas(self, *arguments: str, stdin: str = "") -> str:
        return run(BALAS, *arguments, stdin=stdin.encode(), env={"REDISCLI_AUTH": "secret"})

    def cli(self, pod: int, *arguments: str, stdin: str = "") -> str:
        return self.balas("cli", "-c", "-p", self.runner.ports[pod][0], *arguments, stdin=stdin)

    def ask_for_each(self, keys: list[str], command: str, pod: int = 0) -> list[str]:
        replies = self.cli(pod, stdin="".join(command.format(key) + "\n" for key in keys))
        return [line for line in replies.splitlines() if not line.startswith("-> Redirected")]

    def channels(self, pods: range) -> str:
        """Returns the channels on those of the pods that answer."""
        found = ""
        for pod in pods:
            with suppress(ToolFailure):
                found += self.cli(pod, "pubsub", "channels")
        return found

    def wait_until_whole(self) -> None:
        self.release.kubectl("rollout", "status", "statefulset/cache-balas", "--timeout=10m")
        wait_until("the cluster is whole", lambda: self.balas("cluster", "check", self.runner.address(0)), 1)

    @contextmanager
    def writes(self) -> Iterator[list[str]]:
        """Writes new keys during the block, and lists those that were acknowledged."""
        written: list[str] = []
        is_over, pods = threading.Event(), cycle(range(6))

        def write() -> None:
            while not is_over.wait(0.2):
                key = f"written:{time.monotonic_ns()}"
                with suppress(ToolFailure):
                    if self.cli(next(pods), "set", key, key).endswith("OK"):
                        written.append(key)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            yield written
        finally:
            is_over.set()
            writer.join()


class Releases(unittest.TestCase):
    def test_a_slow_upgrade_from_the_last_chart_and_deleted_pods_lose_no_write(self) -> None:
        cluster = Cluster(self, VALUES, LAST_CHART)
        release = cluster.release
        config_map = release.config_map
        # The charts may be equal, so a new setting makes sure that the pods are replaced.
        changed: Values = VALUES | {"config": f"{VALUES['config']}\nhz 20"}
        with cluster.writes() as written:
            with self.assertRaisesRegex(ToolFailure, "deadline exceeded"):
                release.upgrade(changed, "--wait", "--timeout=5s")
            self.assertIsNotNone(release.get(f"configmaps/{config_map}"))
            release.upgrade(changed, *WAIT)
            cluster.wait_until_whole()
            templates = {pod["spec"]["terminationGracePeriodSeconds"] for pod in release.items("pods").values()}
            self.assertEqual(templates - {1}, {600})

            # The pods of a shard are neighbors. One of them must serve until the other is back.
            cluster.runner.pending = {"cache-balas-0", "cache-balas-1"}
            release.kubectl("delete", "pod", "--wait=false", "cache-balas-0", "cache-balas-1")
            wait_until("one pod has stopped", lambda: str(release.items("pods")).count("deletionTimestamp") == 1)
            wait_until("the other waits", lambda: "balas:stopping" in cluster.channels(range(2)))
            self.assertEqual(cluster.ask_for_each(KEYS, "set {0} {0}", pod=2), ["OK"] * len(KEYS))
            cluster.runner.pending = set()
            wait_until("both are replaced", lambda: "deletionTimestamp" not in str(release.items("pods")))
            cluster.wait_until_whole()
        self.assertGreater(len(written), 20)
        self.assertEqual(cluster.ask_for_each(written, "get {}"), written)
        release.helm("uninstall", "cache")
        wait_until("no pod waits for its shard", lambda: all("-form-" in name for name in release.items("pods")))

    def test_only_the_last_job_reshapes_the_cluster_after_a_timeout(self) -> None:
        cluster = Cluster(self, VALUES)
        release, runner = cluster.release, cluster.runner
        cluster.ask_for_each(KEYS, "set {0} {0}")
        runner.pending = {"cache-balas-6", "cache-balas-7"}
        with self.assertRaisesRegex(ToolFailure, "deadline exceeded"):
            release.upgrade(VALUES | {"masters": 4}, "--wait", "--timeout=5s")
        (first,) = release.items("jobs")
        wait_until("the first job waits for the pods", lambda: runner.address(6) in runner.log(first))

        runner.updates_files = False
        release.upgrade(VALUES | {"masters": 4})
        (second,) = release.items("jobs").keys() - {first}
        wait_until("the second job waits for the first", lambda: "another job" in runner.log(second))
        runner.updates_files = True
        release.kubectl("wait", "--for=condition=complete", f"job/{first}", "--timeout=2m")
        self.assertIn("A later upgrade has replaced this job", runner.log(first))

        runner.pending = set()
        release.kubectl("wait", "--for=condition=complete", f"job/{second}", "--timeout=5m")
        cluster.wait_until_whole()
        self.assertIn("cluster_size:4", cluster.cli(7, "cluster", "info"))
        self.assertEqual(cluster.ask_for_each(KEYS, "get {}"), KEYS)

    def test_the_recipes_of_the_manual_restore_a_backup(self) -> None:
        store = self.enterContext(closing(Store(PLANE.folder / "store", PEERS)))
        store.wait_until_ready()

        def install(**backup: object) -> Cluster:
            # The schedule is irrelevant, because the controller of CronJobs does not run.
            backup |= {"url": "s3://backups/cache", "existingSecret": "store", "extraArgs": ["--max-pause=10000"]}
            cluster = Cluster(self, VALUES | {"replicasPerMaster": 0, "backup": backup})
            cluster.release.request("POST", "secrets", {"metadata": {"name": "store"}, "stringData": store.environment})
            return cluster

        source = install()
        job = source.runner.run_balas_job
        source.ask_for_each(KEYS, "set {0} {0}")
        self.assertIn(f"Saved {len(KEYS)} keys", job("backup"))
        (name,) = re.findall(r"\S+T\S+Z", job("list", "backup", "list", "s3://backups/cache"))
        url = f"s3://backups/cache/{name}"
        source.ask_for_each(KEYS[:100], "set {0} damaged")
        source.cli(0, "set", "later", "1")
        self.assertIn("--replace", job("refused", "restore", url))
        self.assertEqual(source.cli(0, "exists", "later"), "1")
        self.assertIn(f"Restored {len(KEYS)} keys", job("restore", "restore", url, "--replace"))
        self.assertEqual(source.ask_for_each(KEYS, "get {}"), KEYS)
        self.assertEqual(source.cli(0, "exists", "later"), "0")
        self.assertIn("A and B are equal", job("diff", "diff", url))
        source.runner.close()

        target = install(suspend=True)
        self.assertTrue(target.release.get("cronjobs/cache-balas-backup")["spec"]["suspend"])
        target.runner.run_balas_job("restore", "restore", url, "--match", "key:1*")
        wanted = [key for key in KEYS if key.startswith("key:1")]
        self.assertEqual([value for value in target.ask_for_each(KEYS, "get {}") if value], wanted)
