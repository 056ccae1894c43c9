"""docs/tasks/standby.md."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

from manual import section
from support import KEYS, GroupRecipe

PAGE = "docs/tasks/standby.md"
A, B = "10.0.0.1-10.0.0.3", "10.0.0.4-10.0.0.6"
# The source address of connections that bind none.
TOOLS = "10.0.0.0"


class Standby(GroupRecipe):
    @contextmanager
    def firewall(self, name: str, rules: str) -> Iterator[None]:
        self.must("nft -f -", typed=f"table ip {name} {{ chain c {{ type filter hook input priority 0; {rules}; }}; }}")
        yield
        self.must(f"nft delete table ip {name}")

    def out_of_reach(self, site: str) -> AbstractContextManager[None]:
        return self.firewall("tools", f"ip saddr {TOOLS} ip daddr {site} reject with tcp reset")

    def test_a_partition_and_the_return_of_the_first_site(self) -> None:
        site_a = list(self.cluster().values())
        [settings] = section(PAGE, "Set up the standby", "conf")
        site_b = [self.cluster_node(machine, extra=settings.text) for machine in (4, 5, 6)]
        self.follow(*section(PAGE, "Set up the standby"))
        self.wait_for_cluster(site_a[0])

        only_in_a, only_in_b = {"order:9": "unreplicated"}, {"user:1": "newer"}
        backup, compare, restore, reset, remove, rejoin = section(PAGE, "Rejoin without split brain")
        with self.firewall("fence", f"ip saddr {A} ip daddr {B} drop; ip saddr {B} ip daddr {A} drop"):
            with self.out_of_reach(A):
                self.follow(*section(PAGE, "Fail over to the standby"))
                self.write(site_b[0], only_in_b)
            with self.out_of_reach(B):
                self.write(site_a[0], only_in_a)
                self.follow(backup)
            code, output = self.shell(compare.commands[0])
            self.assertEqual((code, compare.missing_output(output), output.count("DIFFERS")), (1, [], 1), output)
            self.record(compare)
            with self.out_of_reach(A):
                self.follow(restore)
            for node in site_a:
                self.must("balas cli -e shutdown now", node)
                self.follow(reset, at=node)
            self.follow(remove)
        self.start(*(node for node in site_a if node.port == 6379))
        self.follow(rejoin, *section(PAGE, "Failback"))

        nodes = self.wait_for_cluster(site_a[0])
        masters = sorted(node["host"] for node in nodes if node["role"] == "master")
        self.assertEqual((len(nodes), masters), (6, ["10.0.0.1", "10.0.0.2", "10.0.0.3"]))
        self.assert_keys(site_a[0], KEYS | only_in_a | only_in_b)
