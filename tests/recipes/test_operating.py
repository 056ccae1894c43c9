"""The recipes that change a running deployment."""

from harness.waiting import wait_until
from manual import blocks_of, section
from support import GroupRecipe, Node, Recipe

# Stands in for the login at a machine, and for its service manager.
SSH = """#!/bin/sh
[ "$*" = "$BALAS_HOST sudo systemctl restart balas@$BALAS_PORT" ] && cd "$HOME/$BALAS_HOST-$BALAS_PORT" &&
    balas cli -e shutdown &&
    if [ -e sentinel.conf ]; then balas sentinel sentinel.conf --daemonize yes
    else balas redis.conf --daemonize yes; fi
"""


class Cluster(GroupRecipe):
    def test_synchronous_replication_and_an_upgrade(self) -> None:
        nodes = list(self.cluster().values())
        (enable,) = section("docs/tasks/sync-replication.md", "Enable synchronous replication")
        change, check, show_status = enable.commands
        self.must(change)
        self.must(check)

        # A synchronous shard fails over if a busy host stalls its master for a second, so any node may be a master.
        def are_all_shards_protected() -> bool:
            commands = (show_status.replace("10.0.0.1", node.host) for node in nodes)
            return sum(not enable.missing_output(output) for output in map(self.must, commands, nodes)) == 3

        wait_until("three masters show the manual's output", are_all_shards_protected)
        self.record(enable)

        before = [self.info(node) for node in nodes]
        (self.programs / "ssh").write_text(SSH)
        (self.programs / "ssh").chmod(0o755)
        self.follow(*section("docs/tasks/restarts.md", "Rolling restart of a cluster"))
        for old, new in zip(before, map(self.info, nodes), strict=True):
            self.assertNotEqual(new["run_id"], old["run_id"])
            self.assertEqual((new["role"], new["replication_mode"]), (old["role"], "sync"))
        self.assert_keys(nodes[0])

    def test_adding_and_removing_nodes(self) -> None:
        node = self.cluster()["10.0.0.1:6379"]
        (checks,) = section("docs/tasks/production.md", "Test the deployment")
        # `cluster test` also judges the latency, which the recipes beside this one raise.
        wait_until("the checks succeed", lambda: self.shell(" && ".join(checks.commands))[0] == 0)
        self.assertEqual(checks.missing_output(self.must(checks.commands[0])), [])
        self.record(checks)
        self.follow(*section("docs/tasks/memory.md", "Running out of memory (OOM)"))
        self.assertEqual(self.info(node)["maxmemory"], str(3 << 30))

        self.cluster_node(4)
        replica = self.cluster_node(5)
        add, remove = section("docs/tasks/resharding.md", "Scale out or in: add or remove a node")
        self.follow(add, *section("docs/tasks/resharding.md", "Rebalance the cluster"))
        self.assertEqual(self.info(replica)["master_host"], "10.0.0.4")
        self.follow(remove)
        self.assertEqual(len(self.wait_for_cluster(node)), 7)
        self.assert_keys(node)


class Sentinels(GroupRecipe):
    def test_removing_a_sentinel(self) -> None:
        self.server()
        replica = self.prepare(2, settings="replicaof 10.0.0.1 6379")
        self.start(replica)
        self.wait_for(replica, master_link_status="up")
        sentinels = [self.prepare_sentinel(machine) for machine in (1, 2, 3, 4)]
        for sentinel in sentinels:
            self.must("balas sentinel sentinel.conf --daemonize yes", sentinel)
        for sentinel in sentinels:
            self.wait_for(sentinel, master0="name=mymaster,status=ok,address=10.0.0.1:6379,slaves=1,sentinels=4")

        stop, check = section("docs/tasks/sentinel.md", "Remove or replace a Sentinel")
        remaining = sentinels[:3]
        self.follow(stop)
        for sentinel in remaining:
            self.wait_for(sentinel, master0="name=mymaster,status=ok,address=10.0.0.1:6379,slaves=1,sentinels=3")
        self.follow(check)
        for sentinel in remaining:
            self.assertNotIn("10.0.0.4", (sentinel.directory / "sentinel.conf").read_text())
        self.follow(*section("docs/tasks/sentinel.md", "Reset a Sentinel"))


class RollingRestarts(GroupRecipe):
    def restart(self, title: str, nodes: list[Node]) -> None:
        before = [self.info(node)["run_id"] for node in nodes]
        (self.programs / "ssh").write_text(SSH)
        (self.programs / "ssh").chmod(0o755)
        self.follow(*section("docs/tasks/restarts.md", title))
        self.assertFalse({self.info(node)["run_id"] for node in nodes} & set(before))

    def test_sentinels(self) -> None:
        master = self.server()
        replica = self.prepare(2, settings="replicaof 10.0.0.1 6379")
        self.start(replica)
        self.wait_for(replica, master_link_status="up")
        sentinels = [self.prepare_sentinel(machine) for machine in (1, 2, 3)]
        for sentinel in sentinels:
            self.must("balas sentinel sentinel.conf --daemonize yes", sentinel)
        for sentinel in sentinels:
            self.wait_for(sentinel, master0="name=mymaster,status=ok,address=10.0.0.1:6379,slaves=1,sentinels=3")
        self.restart("Rolling restart with Sentinel", [master, replica, *sentinels])
        self.assert_keys(replica)

    def test_a_group(self) -> None:
        settings = "group-name jobs\ngroup-members 10.0.0.1:6379 10.0.0.2:6379 10.0.0.3:6379"
        members = [self.prepare(machine, settings=settings) for machine in (1, 2, 3)]
        self.start(*members)
        self.wait_for(members[0], role="master", failover_protection="full", connected_slaves="2")
        self.restart("Rolling restart of a group", members)


class OneServer(Recipe):
    def test_performance_tuning(self) -> None:
        node = self.server()
        self.follow(*blocks_of("docs/tasks/performance.md"))
        self.assertIn("io-threads auto", (node.directory / "redis.conf").read_text())

    def test_a_master_with_a_replica(self) -> None:
        self.server()
        replica = self.prepare(2)
        self.start(replica)
        self.follow(*section("docs/tasks/server.md", "Replication and read replicas"))
        self.assert_keys(replica)

        self.follow(*section("docs/tasks/all-nodes.md", "Set directives and create ACL users"))
        self.must("balas cli -e --user webshop --pass $(cat ~/webshop.password) get shop:a", replica)
        if "REDISCLI_AUTH" in self.variables:
            user = self.variables.get("BALASCLI_USER", "default")
            self.follow(
                *(step.replaced("default", user) for step in section("docs/tasks/all-nodes.md", "Rotate a password"))
            )
            self.variables["REDISCLI_AUTH"] = (self.home / "new.password").read_text().strip()
            self.must("balas cli -e client kill type master", replica)
            self.wait_for(replica, master_link_status="up")
        self.assertIn("replicaof 10.0.0.1 6379", (replica.directory / "redis.conf").read_text())
