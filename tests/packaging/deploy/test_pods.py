"""The job, the readiness probe and the preStop hook of the chart, with real nodes."""

import shutil
import unittest
from base64 import b64decode
from typing import Any

from harness.waiting import PATIENCE_SECONDS, wait_until
from pods import PASSWORD, Namespace, Pod
from support import Release

CONFIG = "repl-diskless-sync-delay 0"
KEYS = [str(key) for key in range(100, 200)]


class Pods(unittest.TestCase):
    def install(self, machines: str, **values: Any) -> Namespace:
        namespace = Namespace(machines)
        self.addCleanup(namespace.close)
        namespace.apply(Release(**values))
        self.assertFalse(namespace.pods[0].is_ready())
        namespace.run_job()
        masters = [shard[0] for shard in namespace.shards()]
        self.assertEqual(self.ask_for_each_key(masters, "set {0} {0}"), ["OK"] * len(KEYS))
        return namespace

    def ask_for_each_key(self, masters: list[Pod], command: str) -> list[str]:
        """Returns the sorted replies without redirects. To follow these would take a TLS handshake each."""
        commands = "".join(command.format(key) + "\n" for key in KEYS)
        replies = [line for master in masters for line in master.cli(stdin=commands).splitlines()]
        return sorted(line for line in replies if line and not line.startswith("MOVED"))

    def expect_shards(self, namespace: Namespace, count: int) -> None:
        """Each shard has its share of the slots, its keys, and two pods on different machines."""
        shards = namespace.shards()
        self.assertEqual([len({pod.machine for pod in shard}) for shard in shards], [2] * count)
        for master, _ in shards:
            (own,) = (line for line in master.cli("cluster", "nodes").splitlines() if "myself" in line)
            ranges = [list(map(int, word.split("-"))) for word in own.split()[8:]]
            self.assertAlmostEqual(sum(ends[-1] - ends[0] + 1 for ends in ranges), 16384 / count, delta=1)
            self.assertIn(f"cluster_known_nodes:{2 * count}\n", master.cli("cluster", "info"))
        self.assertEqual(self.ask_for_each_key([shard[0] for shard in shards], "get {0}"), KEYS)

    def test_shards_and_masters_are_spread_over_zones(self) -> None:
        namespace = Namespace("abcdef", dict(zip("abcdef", "xxyyzz", strict=True)))
        self.addCleanup(namespace.close)
        namespace.apply(Release(config=CONFIG, spreadOverZones=True))
        namespace.run_job()
        shards = namespace.shards()
        self.assertEqual([len({pod.zone for pod in shard}) for shard in shards], [2, 2, 2])
        self.assertEqual(sorted(shard[0].zone for shard in shards), ["x", "y", "z"])

    def test_a_synchronous_cluster_with_tls_grows_and_takes_back_an_empty_pod(self) -> None:
        values = {
            "config": CONFIG,
            "replicationMode": "sync",
            "minSyncReplicas": 1,
            "tls": {"enabled": True, "existingSecret": "certificates", "authClients": True},
            "endpointType": "ip",
            "backup": {"url": "s3://backups", "extraArgs": ["--max-pause=10000"]},
        }
        namespace = self.install("aabbccab", **values)
        self.expect_shards(namespace, 3)
        self.assertIn(f"Saved {len(KEYS)} keys", namespace.run_backup())
        first = namespace.pods[0]
        self.assertNotIn("PONG", first.execute("env", "BALASCLI_TLS=no", "redis-cli", "-p", first.port, "ping").stdout)

        namespace.apply(Release(masters=4, **values))
        self.assertFalse(namespace.pods[7].is_ready())
        interrupted = namespace.start_job()
        wait_until("the job adds a pod", lambda: "Add " in namespace.job_log())
        interrupted.kill()
        namespace.run_job()
        self.expect_shards(namespace, 4)
        for master, _ in namespace.shards():
            self.assertIn("in_sync_status:replicated", master.cli("info", "replication"))

        lost = namespace.shards()[1][0]
        lost.process.kill()
        shutil.rmtree(lost.volume)
        lost.start()
        self.assertFalse(lost.is_ready())
        namespace.run_job()
        self.expect_shards(namespace, 4)

    def test_the_pods_of_successive_steps_of_a_rotation_accept_each_other(self) -> None:
        def accepts(pod: Pod, password: str) -> bool:
            return pod.cli("auth", password) == "OK"

        namespace = Namespace("abc")
        self.addCleanup(namespace.close)
        namespace.apply(Release(replicasPerMaster=0))
        old, new, _ = namespace.pods
        for rotation, password in [("add", PASSWORD), ("switch", PASSWORD), ("", "new")]:
            release = Release(
                replicasPerMaster=0, auth={"rotation": rotation, "password": password, "newPassword": "new"}
            )
            self.assertNotEqual(release.pod, namespace.release.pod)
            namespace.secret = {key: b64decode(text).decode() for key, text in release.find("Secret")["data"].items()}
            namespace.apply(release)
            new.process.kill()
            new.start()
            for caller, other in [(old, new), (new, old)]:
                self.assertTrue(accepts(other, caller.cli("config", "get", "masterauth").splitlines()[1]))
            self.assertEqual((accepts(new, PASSWORD), accepts(new, "new")), (rotation != "", True))
            old, new = new, old

    def test_a_cluster_shrinks_to_whole_shards_if_its_last_pods_are_in_different_ones(self) -> None:
        values = {"config": CONFIG, "replicationMode": "sync", "minSyncReplicas": 1}
        namespace = self.install("bcbabcaa", masters=4, **values)
        for _ in range(2):
            pod = namespace.pods.pop()
            result = pod.execute("balas", "cluster", "remove-node", pod.address)
            self.assertEqual(result.returncode, 0, result)
            pod.process.kill()
        namespace.apply(Release(allowFewerPods=True, **values))
        namespace.run_job()
        shards = namespace.shards()
        self.assertEqual([len(shard) for shard in shards], [2, 2, 2])
        self.assertEqual(self.ask_for_each_key([shard[0] for shard in shards], "get {0}"), KEYS)

    def test_the_recipe_for_shrinking_leaves_no_shard_without_its_replica(self) -> None:
        def manage(*arguments: str) -> None:
            result = namespace.pods[0].execute("balas", "cluster", *arguments, namespace.pods[0].address)
            self.assertEqual(result.returncode, 0, result)
            self.assertNotRegex(result.stdout, "rejects? writes")

        # In synchronous mode, a pause of a second could change the roles.
        config = f"{CONFIG}\nmin-replicas-to-write 1\ncluster-manual-failover-timeout 60000"
        namespace = self.install("bcbabcaa", masters=4, config=config)
        other, last = namespace.pods[6:]
        (spare,) = (master for master, replica in namespace.shards() if replica is last)
        self.assertEqual(last.cli("cluster", "failover"), "OK")
        wait_until("the last pod is a master", lambda: last.cli("role").startswith("master"))
        manage("remove-node", last.address)
        manage("add-node", "--replica-of", other.address, spare.address)
        manage("remove-node", other.address)
        del namespace.pods[6:]
        self.expect_shards(namespace, 3)

    def test_a_cluster_without_replicas_grows_by_one_job_at_a_time(self) -> None:
        namespace = self.install("abcd", config=CONFIG, replicasPerMaster=0)
        namespace.apply(Release(config=CONFIG, replicasPerMaster=0, masters=4))
        namespace.pods[3].process.kill()
        outdated = namespace.start_job("outdated")
        wait_until("the job waits for the pod", lambda: "Waiting" in namespace.job_log("outdated"))
        second = namespace.start_job()
        wait_until("a second job waits for the first", lambda: "another job" in namespace.job_log())
        namespace.apply(Release(config=CONFIG, replicasPerMaster=0, masters=4, image={"tag": "new"}))
        for job in [outdated, second]:
            self.assertEqual(job.wait(PATIENCE_SECONDS), 0)
            job.kill()
        self.assertIn("has replaced this job", namespace.job_log("outdated"))
        namespace.pods[3].start()
        namespace.run_job()
        self.assertIn("cluster_size:4", namespace.pods[3].cli("cluster", "info"))
        self.assertEqual(self.ask_for_each_key(namespace.pods, "get {0}"), KEYS)

    def test_a_fix_in_the_empty_pod_misleads_neither_the_backup_nor_the_job(self) -> None:
        backup = {"url": "s3://backups", "extraArgs": ["--max-pause=10000"]}
        namespace = self.install("abcabc", config=CONFIG, backup=backup)
        lost, other = namespace.pods[:2]
        self.assertTrue(lost.process.stop())
        shutil.rmtree(lost.volume)
        lost.start()
        self.assertIn("Skipping a node: ", other.execute("balas", "cluster", "fix", other.address).stdout)
        self.assertIn("Assign 16384 slots", lost.execute("balas", "cluster", "fix", lost.address).stdout)
        self.assertIn(f"Saved {len(KEYS)} keys", namespace.run_backup())
        namespace.run_job()
        self.expect_shards(namespace, 3)

    def test_the_job_resets_no_cluster_with_keys_in_any_database(self) -> None:
        namespace = self.install("abc", config="cluster-databases 2", replicasPerMaster=0)
        self.assertEqual(self.ask_for_each_key(namespace.pods, "move {0} 1"), ["1"] * len(KEYS))
        lost = namespace.pods[0]
        lost_id = lost.cli("cluster", "myid")
        lost.process.kill()
        shutil.rmtree(lost.volume)
        lost.start()
        for pod in namespace.pods[1:]:
            pod.cli("cluster", "forget", lost_id)
        namespace.start_job()
        wait_until("the job waits", lambda: "Waiting" in namespace.job_log())
        self.assertIn("it has keys", namespace.job_log())

    def test_a_pod_with_wrong_settings_stops_the_update_and_can_be_replaced(self) -> None:
        namespace = self.install("abcabc", config=CONFIG)
        (master, replica), (_, evicted), _ = namespace.shards()
        namespace.apply(Release(config=f"{CONFIG}\ncluster-secret {'s' * 32}"))
        self.assertTrue(replica.process.stop())
        replica.start()
        wait_until("the replica is connected", lambda: "master_link_status:up" in replica.cli("info"))
        self.assertFalse(replica.is_ready())
        self.assertTrue(evicted.process.stop())
        evicted.start()
        wait_until("the new pods hear each other", lambda: "pong_received" in replica.cli("cluster", "info"))
        wait_until("the masters time out", lambda: "cluster_slots_ok:0" in replica.cli("cluster", "info"))
        self.assertFalse(replica.is_ready())
        master.start_stop_hook()
        wait_until("the master waits", master.is_waiting_to_stop)
        for rule in ["on", "-info", "+info", "-cluster", "resetpass"]:
            self.assertEqual(replica.cli("acl", "setuser", "default", rule), "OK")
            self.assertEqual(replica.start_stop_hook().wait(PATIENCE_SECONDS), 0)

    def test_a_master_that_has_missed_its_failover_holds_up_neither_its_stop_nor_the_backup(self) -> None:
        namespace = self.install("abcabc", config=CONFIG)
        master, replica = namespace.shards()[0]
        backup = {"url": "s3://backups", "extraArgs": ["--max-pause=10000", "--wait=10"]}
        namespace.apply(Release(config=f"{CONFIG}\ncluster-secret {'s' * 32}", backup=backup))
        master.process.kill()
        wait_until("the replica has taken over", lambda: replica.cli("role").startswith("master"))
        master.start()
        self.assertEqual(master.start_stop_hook().wait(PATIENCE_SECONDS), 0)
        wait_until("the other masters time out", lambda: "cluster_slots_ok:546" in master.cli("cluster", "info"))
        self.assertIn(f"Saved {len(KEYS)} keys", namespace.run_backup())

    def test_a_replica_that_has_missed_its_removal_counts_only_after_the_job(self) -> None:
        namespace = self.install("abcabc", config=CONFIG)
        master, replica = namespace.shards()[0]
        old_id = replica.cli("cluster", "myid")
        self.assertTrue(replica.process.stop())
        self.assertIn("has left", master.execute("balas", "cluster", "remove-node", old_id, master.address).stdout)
        replica.start()
        wait_until("the replica is connected", lambda: "master_link_status:up" in replica.cli("info"))
        self.assertFalse(replica.is_ready())
        hook = master.start_stop_hook()
        wait_until("the master waits", master.is_waiting_to_stop)
        namespace.run_job()
        self.expect_shards(namespace, 3)
        self.assertEqual(hook.wait(PATIENCE_SECONDS), 0)

    def test_the_job_removes_a_lost_id_that_the_first_pod_does_not_know(self) -> None:
        namespace = self.install("abcabc", config=CONFIG)
        (first, successor), (_, lost), _ = namespace.shards()
        self.assertTrue(first.process.stop())
        lost.process.kill()
        for pod in [first, lost]:
            shutil.rmtree(pod.volume)
            pod.start()
        result = first.execute(
            "balas", "cluster", "add-node", "--replica-of", successor.address, first.address, successor.address
        )
        self.assertEqual(result.returncode, 0, result)
        namespace.run_job()
        self.expect_shards(namespace, 3)

    def test_broken_replicas_do_not_wait_for_each_other(self) -> None:
        namespace = self.install("abcabcabc", config=f"{CONFIG}\nmin-replicas-to-write 1", replicasPerMaster=2)
        _, first, second = namespace.shards()[0]
        disconnect = "config set masteruser nobody\nclient kill type master\n"
        first.cli(stdin=disconnect)
        hook = second.start_stop_hook()
        wait_until("the working replica waits", second.is_waiting_to_stop)
        second.cli(stdin=disconnect)
        self.assertEqual(hook.wait(PATIENCE_SECONDS), 0)

    def test_a_pod_without_a_password_is_not_ready(self) -> None:
        pod = self.install("abc", config=CONFIG, replicasPerMaster=0).pods[0]
        pod.cli("acl", "setuser", "default", "nopass")
        self.assertFalse(pod.is_ready())
        pod.cli("config", "set", "protected-mode", "no")
        self.assertTrue(pod.is_ready())

    def test_replicas_sync_without_a_password(self) -> None:
        namespace = self.install("abcabc", config=f"{CONFIG}\nprotected-mode no", auth={"enabled": False})
        self.assertEqual([len(shard) for shard in namespace.shards()], [2, 2, 2])

    def test_a_pod_stops_only_when_its_shard_can_do_without_it(self) -> None:
        namespace = self.install("abcabc", config=CONFIG)
        (master, replica), (second, second_replica), (third, third_replica) = namespace.shards()
        self.assertEqual(replica.start_stop_hook().wait(PATIENCE_SECONDS), 0)
        self.assertNotIn("The pod is to stop", replica.log())

        # A master waits for its replica, also before that gets SIGTERM, and serves meanwhile.
        increased = [str(int(key) + 1) for key in KEYS]
        hook = master.start_stop_hook()
        wait_until("the master waits", master.is_waiting_to_stop)
        replica.process.kill()
        self.assertEqual(self.ask_for_each_key([master, second, third], "incr {0}"), increased)
        self.assertIsNone(hook.poll())
        replica.start()
        self.assertEqual(hook.wait(PATIENCE_SECONDS), 0)
        self.assertTrue(master.process.stop())
        self.assertEqual(replica.cli("role").split()[0], "master")
        self.assertEqual(self.ask_for_each_key([replica, second, third], "get {0}"), increased)

        # The successor's machine has two masters, so the role returns.
        def is_restored() -> bool:
            return replica.cli("role").startswith("slave") and master.is_ready() and replica.is_ready()

        master.start()
        wait_until("the former master has its role back", is_restored)

        # Of two pods that are deleted together, one stays until the other is back.
        hooks = {pod: pod.start_stop_hook() for pod in [master, replica]}
        wait_until("one may stop", lambda: any(hook.poll() == 0 for hook in hooks.values()))
        first, last = sorted(hooks, key=lambda pod: hooks[pod].poll() is None)
        wait_until("the other waits", last.is_waiting_to_stop)
        self.assertTrue(first.process.stop())
        self.assertIsNone(hooks[last].poll())
        first.start()
        self.assertEqual(hooks[last].wait(PATIENCE_SECONDS), 0)
        self.assertTrue(last.process.stop())
        last.start()
        wait_until("both are ready in their first roles", is_restored)

        # A replica waits while it has the only copy.
        second.process.kill()
        hooks = {second_replica: second_replica.start_stop_hook()}
        wait_until("the replica has taken over", lambda: second_replica.cli("role").startswith("master"))
        wait_until("the replica waits", second_replica.is_waiting_to_stop)
        self.assertIsNone(hooks[second_replica].poll())

        # Nobody waits when everything is being deleted.
        replica.process.kill()
        third_replica.process.kill()
        hooks |= {pod: pod.start_stop_hook() for pod in [master, third]}

        def have_all_stopped() -> bool:
            ended = [pod for pod, hook in hooks.items() if hook.poll() == 0]
            for pod in ended:
                pod.process.kill()
            return len(ended) == len(hooks)

        wait_until("all pods have stopped", have_all_stopped)
        for pod in hooks:
            self.assertIn("Most voters are gone or about to stop", pod.log())
