"""The pages about comparisons and about leaving a managed service."""

import gzip

from manual import Block, section
from support import KEYS, PEERS, Node, Protection, Recipe

PAGE = "docs/tasks/managed-services.md"
LIBRARY = "#!lua name=greetings\nredis.register_function('hello', function() return 'hi' end)"


class ManagedService(Recipe):
    protections = (Protection.PASSWORD, Protection.ACL_AND_TLS)
    further_protections = ()

    def service(self) -> Node:
        """Starts a Redis 8.8 that has its own password, and forbids what a managed service does."""
        node = self.prepare(2)
        self.start(node, program=str(PEERS / "redis8/bin/redis-server"))
        self.write(node, KEYS)
        self.must("balas cli -e -x function load", node, LIBRARY)
        self.must("balas cli -e -n 2 set session 1 ex 1000 && balas cli -e save", node)
        denied = "-psync -sync -replconf -config -migrate -save -bgsave -debug"
        self.must(f"balas cli -e acl setuser app on '>other' '~*' +@all {denied}", node)
        scheme = "rediss" if self.protection is Protection.ACL_AND_TLS else "redis"
        self.variables["SOURCE"] = f"{scheme}://app:other@{node.address}"
        return node

    def steps(self, heading: str) -> list[Block]:
        """Returns the blocks of a section that connects to the service."""
        has_tls = self.protection is Protection.ACL_AND_TLS
        return [block if has_tls else block.replaced(" --verify-hostname", "") for block in section(PAGE, heading)]

    def test_both_ways_out(self) -> None:
        service, target = self.service(), self.prepare(1)
        self.start(target)
        self.assertIn("--scan", self.shell('balas backup "$SOURCE" refused')[1])
        self.follow(*self.steps("Copy with SCAN and DUMP"), *self.steps("Verification and cutover"))
        self.assert_keys(target)
        self.assertEqual(self.must("balas cli -e fcall hello 0", target), "hi")

        self.must("balas cli -e flushall && balas cli -e function flush", target)
        (self.home / "export").mkdir()
        (self.home / "export/0001.rdb.gz").write_bytes(gzip.compress((service.directory / "dump.rdb").read_bytes()))
        self.follow(*section(PAGE, "Alternative: import an RDB export"), *self.steps("Verification and cutover"))
        self.assert_keys(target)

        self.write(service, {"late": "write"})
        code, output = self.shell(self.steps("Verification and cutover")[0].commands[0])
        self.assertEqual((code, "'late': only in A" in output), (1, True), output)


class Comparison(Recipe):
    protections = (Protection.PASSWORD,)
    further_protections = ()

    def test_a_master_and_its_replica(self) -> None:
        self.server(program="valkey-server")
        replica = self.prepare(2, settings="replicaof 10.0.0.1 6379")
        self.start(replica)
        self.wait_for(replica, master_link_status="up")
        self.follow(*section("docs/tasks/diff.md", "Compare two deployments"))
