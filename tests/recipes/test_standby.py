"""docs/tasks/standby.md."""

from itertools import product

from manual import section
from support import KEYS, GroupRecipe

PAGE = "docs/tasks/standby.md"


class Standby(GroupRecipe):
    def fence(self, action: str) -> None:
        """Adds or deletes the routing rules that separate the sites. The tools can still reach both."""
        pairs = [*product((1, 2, 3), (4, 5, 6)), *product((4, 5, 6), (1, 2, 3))]
        rules = (f"rule {action} pref 1 from 10.0.0.{a} to 10.0.0.{b} blackhole\n" for a, b in pairs)
        self.must("ip -batch -", typed="".join(rules))

    def test_a_partition_and_the_return_of_the_first_site(self) -> None:
        # Local routes otherwise take precedence over the fence.
        self.must("ip rule add pref 2 lookup local && ip rule del pref 0")
        site_a = list(self.cluster().values())
        [settings] = section(PAGE, "Set up the standby", "conf")
        site_b = [self.cluster_node(machine, extra=settings.text) for machine in (4, 5, 6)]
        self.follow(*section(PAGE, "Set up the standby"))
        self.wait_for_cluster(site_a[0])

        self.fence("add")
        only_in_a, only_in_b = {"order:9": "unreplicated"}, {"user:1": "newer"}
        self.write(site_a[0], only_in_a)
        self.follow(*section(PAGE, "Fail over to the standby"))
        self.write(site_b[0], only_in_b)

        backup, compare, restore, reset, rejoin = section(PAGE, "Rejoin without split brain")
        self.follow(backup)
        code, output = self.shell(compare.commands[0])
        self.assertEqual((code, compare.missing_output(output), output.count("DIFFERS")), (1, [], 1), output)
        self.record(compare)
        self.follow(restore)
        for node in site_a:
            self.must("balas cli -e shutdown now", node)
            self.follow(reset, at=node)
        self.fence("del")
        self.start(*site_a)
        self.follow(rejoin, *section(PAGE, "Failback"))

        nodes = self.wait_for_cluster(site_a[0])
        masters = sorted(node["host"] for node in nodes if node["role"] == "master")
        self.assertEqual((len(nodes), masters), (9, ["10.0.0.1", "10.0.0.2", "10.0.0.3"]))
        self.assert_keys(site_a[0], KEYS | only_in_a | only_in_b)
