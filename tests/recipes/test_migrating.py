"""docs/tasks/migrating.md, from the `redis-server` in PATH."""

from harness.waiting import wait_until
from manual import section
from support import KEYS, GroupRecipe, Recipe

PAGE = "docs/tasks/migrating.md"


class Groups(GroupRecipe):
    def test_a_cluster(self) -> None:
        nodes = self.cluster("redis-server")
        master, replica = nodes["10.0.0.1:6379"], nodes["10.0.0.3:6380"]
        replace, promote, compare = section(PAGE, "Live: a cluster")
        self.follow(replace, promote, at=replica)
        self.assertEqual(self.info(master)["role"], "slave")
        self.follow(replace.replaced("10.0.0.3", "10.0.0.1").replaced("6380", "6379"), compare, at=master)
        self.assert_balas(master)
        self.assert_balas(replica)
        self.assert_keys(master)

        self.follow(replace.replaced("balas redis.conf", "redis-server redis.conf"), at=replica)
        self.assert_balas(replica, False)
        self.assert_keys(replica)

    def test_from_one_server_to_a_cluster(self) -> None:
        first = self.server("appendonly yes", "redis-server")
        ask, rehearse, restart, count, grow = section(PAGE, "From one server to a cluster")
        self.must("balas cli -e -n 1 set misplaced 1", first)
        code, output = self.shell(ask.commands[0], first)
        self.assertEqual((code, "database 1 has 1 key," in output), (1, True), output)
        self.must("balas cli -e -n 1 move misplaced 0 && balas cli -e config resetstat", first)
        self.must("balas cli -e mset one 1 two 2", first)
        self.assertEqual(self.shell(rehearse.commands[-1], first)[0], 1, "the AOF still selects database 1")
        self.follow(ask, rehearse, restart, count, at=first)

        self.assertEqual(self.must(count.commands[0], first), "0")
        self.assertIn("CROSSSLOT", self.must("balas cli mget one two", first))
        self.assertEqual(self.must(count.commands[0], first), "1")

        others = [self.prepare(machine, settings="cluster-enabled yes") for machine in (2, 3)]
        self.start(*others)
        self.follow(grow, at=first)
        self.assertEqual([node["role"] for node in self.wait_for_cluster(first)], ["master"] * 3)
        self.assertNotEqual(self.must("balas cli dbsize", others[1]), "0")
        self.assert_keys(first, KEYS | {"misplaced": "1", "one": "1", "two": "2"})

    def test_a_sentinel_group(self) -> None:
        master = self.server(program="redis-server")
        replica = self.prepare(2, settings="replicaof 10.0.0.1 6379")
        self.start(replica, program="redis-server")
        self.wait_for(replica, master_link_status="up")
        sentinels = [self.prepare_sentinel(machine) for machine in (1, 2, 3)]
        for sentinel in sentinels:
            self.must("redis-server sentinel.conf --sentinel --daemonize yes", sentinel)

        def is_healthy() -> bool:
            return self.shell("balas sentinel check 10.0.0.1:26379")[0] == 0

        wait_until("the Sentinels know each other", is_healthy)
        replace_sentinel, replace_server, promote, compare = section(PAGE, "Live: Sentinel")
        for sentinel in sentinels:
            self.follow(replace_sentinel.replaced("10.0.0.1", sentinel.host), at=sentinel)
        self.follow(replace_server, promote, at=replica)
        self.wait_for(replica, role="master")
        wait_until("the failover is complete", is_healthy)
        self.follow(replace_server.replaced("10.0.0.2", "10.0.0.1"), compare, at=master)
        for node in [master, replica, *sentinels]:
            self.assert_balas(node)
        self.assert_keys(replica)


class OneServer(Recipe):
    def test_a_single_server(self) -> None:
        old = self.server(program="redis-server")
        new = self.prepare(2)
        self.follow(*section(PAGE, "Live: a single server"), at=new)
        self.assertEqual(self.info(old)["role"], "slave")
        self.must("balas cli -e shutdown", new)
        self.start(new)
        self.assert_balas(new)
        self.assert_keys(new)
        self.write(new, {"later": "write"})

    def test_with_a_stop_and_on_to_valkey(self) -> None:
        node = self.server("appendonly yes", "redis-server")
        self.must("balas cli -e save", node)
        self.follow(*section(PAGE, "Before you begin"), *section(PAGE, "Offline migration"), at=node)
        self.wait_for(node, loading="0")
        self.assert_balas(node)
        self.assert_keys(node)

        self.must("balas cli -e config resetstat && balas cli -e bgrewriteaof", node)
        self.wait_for(node, aof_rewrites="1", aof_rewrite_in_progress="0")
        self.follow(*section(PAGE, "Rollback to Redis or Valkey"), at=node)

        # Only this type differs between the files of the two.
        self.must("balas cli -e hsetex session ex 1000 fields 1 name ada", node)
        self.follow(*section(PAGE, "Switch between Redis and Valkey"), at=node)
        self.wait_for(node, loading="0", server_name="valkey")
        self.assert_balas(node, False)
        self.assert_keys(node)
        self.assertGreater(int(self.must("balas cli httl session fields 1 name", node)), 0)
