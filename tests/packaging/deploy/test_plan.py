"""The roles that balas-plan-shards gives to nodes. Here, the address and the ID of a node are its number."""

import random
import subprocess
import unittest
from collections import Counter
from collections.abc import Sequence
from itertools import permutations

from harness import ROOT

MASTERS = {0: "0-5460", 2: "5461-10922", 4: "10923-16382 16383 [5-<-0]"}
REPLICAS = {1: 0, 3: 2, 5: 4}


def plan(
    machines: Sequence[str],
    per_master: int,
    slots: dict[int, str] | None = None,
    replicas: dict[int, int] | None = None,
) -> list[str]:
    """Returns the plan for nodes whose machines are the letters or items of `machines`."""
    lines = ""
    for node, machine in enumerate(machines):
        master = (replicas or {}).get(node, "-")
        lines += f"{node} {machine} {node} :0@0 myself {master} 0 0 0 connected {(slots or {}).get(node, '')}\n"
    command = [str(ROOT / "deploy/image/balas-plan-shards"), str(per_master)]
    return subprocess.run(command, input=lines, capture_output=True, text=True, check=True).stdout.splitlines()


def shards_of(lines: list[str]) -> list[list[int]]:
    """Returns the members of each new shard, with the master first."""
    shards = {words[1]: [int(words[1])] for words in map(str.split, lines) if words[0] == "master"}
    for words in map(str.split, lines):
        if words[0] == "replica":
            shards[words[2]].append(int(words[1]))
    return list(shards.values())


class Plan(unittest.TestCase):
    def test_shards_are_neighbours_if_the_machines_allow_it(self) -> None:
        self.assertEqual(shards_of(plan("abcdef", 1)), [[0, 1], [2, 3], [4, 5]])

    def test_a_shard_shares_no_machine_unless_it_must(self) -> None:
        seed = 1
        print(f"seed {seed}")
        choices = random.Random(seed)
        for _ in range(100):
            masters, per_master = choices.randint(3, 6), choices.randint(0, 2)
            machines = "".join(choices.choices("abcde"[: choices.randint(1, 5)], k=masters * (per_master + 1)))
            with self.subTest(machines=machines, per_master=per_master):
                shards = shards_of(plan(machines, per_master))
                self.assertEqual([len(shard) for shard in shards], [per_master + 1] * masters)
                self.assertEqual(sorted(node for shard in shards for node in shard), list(range(len(machines))))
                doubled = sum(len(shard) - len({machines[node] for node in shard}) for shard in shards)
                self.assertEqual(doubled, sum(max(0, count - masters) for count in Counter(machines).values()))

    def test_three_machines_get_one_master_each(self) -> None:
        for machines in ["aabbcc", "abcabc", "abcbac", "abccba", "bacabc", "aabcbc"]:
            self.assertEqual(sorted(machines[shard[0]] for shard in shards_of(plan(machines, 1))), ["a", "b", "c"])

    def test_a_shard_shares_no_zone_unless_it_must(self) -> None:
        seed = 1
        print(f"seed {seed}")
        choices = random.Random(seed)
        for _ in range(100):
            masters, per_master = choices.randint(3, 6), choices.randint(1, 2)
            machines = choices.choices(["x/a", "x/b", "x/c", "y/d", "y/e", "z/f"], k=masters * (per_master + 1))
            with self.subTest(machines=machines, per_master=per_master):
                shards = shards_of(plan(machines, per_master))
                for places in [machines, [machine[0] for machine in machines]]:
                    doubled = sum(len(shard) - len({places[node] for node in shard}) for shard in shards)
                    self.assertEqual(doubled, sum(max(0, count - masters) for count in Counter(places).values()))

    def test_three_zones_get_one_master_each(self) -> None:
        for zones in sorted(set(permutations("xxyyzz"))):
            shards = shards_of(plan([f"{zone}/{node}" for node, zone in enumerate(zones)], 1))
            self.assertEqual(sorted(zones[shard[0]] for shard in shards), ["x", "y", "z"], zones)

    def test_a_shard_in_one_of_several_zones_is_a_warning(self) -> None:
        for machines, wanted in [
            ("x/a x/b y/c z/d y/e z/f", ["warning 0 has no replica outside zone x."]),
            ("x/a x/b x/c x/d e /f", []),
            ("a x/a b c d e", ["warning 0 and its replica 1 are both on a."]),
        ]:
            self.assertEqual(plan(machines.split(), 1, MASTERS, REPLICAS), wanted)

    def test_a_complete_cluster_stays_as_it_is(self) -> None:
        self.assertEqual(plan("abcabc", 1, MASTERS, REPLICAS), [])
        self.assertEqual(plan("aabcbc", 1, MASTERS, REPLICAS), ["warning 0 and its replica 1 are both on a."])

    def test_more_masters(self) -> None:
        self.assertEqual(plan("abcabcad", 1, MASTERS, REPLICAS), ["master 7", "replica 6 7", "slots"])
        self.assertEqual(plan("abcabcad", 1, MASTERS, REPLICAS | {6: 7}), ["slots"])

    def test_more_replicas(self) -> None:
        wanted = ["replica 6 4", "replica 7 2", "replica 8 0"]
        self.assertEqual(plan("abcabcabc", 2, MASTERS, REPLICAS), wanted)

    def test_a_node_without_its_files_returns_to_its_shard(self) -> None:
        self.assertEqual(plan("abcabc", 1, MASTERS, {1: 0, 5: 4}), ["replica 3 2"])

    def test_nodes_are_freed_for_a_shard_that_lacks_replicas(self) -> None:
        four = {0: "0-4999", 1: "5000-8191", 2: "8192-12287", 4: "12288-16383"}
        self.assertEqual(plan("abcabc", 1, four, {3: 2, 5: 4}), ["remove 1", "slots"])
        wanted = ["remove 1", "remove 7", "slots"]
        self.assertEqual(plan("abcabcabc", 2, four, {3: 2, 5: 4, 6: 0, 7: 1, 8: 0}), wanted)
        self.assertEqual(plan("abcabc", 1, MASTERS, {1: 0, 3: 0, 5: 4}), ["remove 3"])

    def test_spare_replicas_on_different_machines_form_a_missing_shard(self) -> None:
        two = {0: "0-8191", 3: "8192-16383"}
        self.assertEqual(plan("abcabc", 1, two, {1: 0, 2: 0, 4: 3, 5: 3}), ["remove 2"])
        self.assertEqual(plan("abcabc", 1, two, {1: 0, 4: 3, 5: 3}), ["remove 4"])
        self.assertEqual(plan("abcabc", 1, two, {1: 0, 5: 3}), ["master 2", "replica 4 2", "slots"])
        self.assertEqual(plan("abcabc", 0, MASTERS, REPLICAS), ["remove 1"])

    def test_there_is_no_plan_during_a_failover(self) -> None:
        for slots, replicas in [(MASTERS | {1: "0-5460"}, {3: 2, 5: 4}), (MASTERS, REPLICAS | {1: 9})]:
            with self.assertRaises(subprocess.CalledProcessError):
                plan("abcabc", 1, slots, replicas)
