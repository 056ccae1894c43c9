"""The life of the cluster of deploy/compose/cluster, while a client writes to it."""

import tempfile
from dataclasses import dataclass
from pathlib import Path

from deployment import Deployment, run_steps
from harness.containers import Engine, expect
from harness.waiting import wait_until

NODES = [f"node-{number}" for number in range(1, 7)]


@dataclass
class Node:
    """A line of CLUSTER NODES."""

    id: str
    flags: list[str]
    # The ID of its master, or its own.
    shard: str
    slots: list[str]

    @staticmethod
    def parse(line: str) -> "Node":
        words = line.split()
        return Node(words[0], words[2].split(","), words[0] if words[3] == "-" else words[3], words[8:])


class Cluster(Deployment):
    def view(self, host: str) -> list[Node]:
        return [Node.parse(line) for line in self.cli(host, "cluster", "nodes").splitlines()]

    def myself(self, host: str) -> Node:
        return next(node for node in self.view(host) if "myself" in node.flags)

    def master_and_replica(self) -> tuple[str, str]:
        nodes = {name: self.myself(name) for name in NODES}
        replica = next(name for name in NODES if "slave" in nodes[name].flags)
        return next(name for name in NODES if nodes[name].id == nodes[replica].shard), replica

    def wait_for_promotion(self, replica: str) -> None:
        wait_until(f"{replica} is a master", lambda: "master" in self.myself(replica).flags)
        self.wait_for_writes()

    def wait_until_whole(self) -> None:
        wait_until("the cluster is whole", lambda: self.execute("balas", "cluster", "check", "node-1:6379"))

    def check(self) -> None:
        self.wait_until_whole()
        view = self.view("node-1")
        expect("nodes and masters", (len(view), sum(bool(node.slots) for node in view)), (6, 3))
        self.wait_for_writes()
        self.expect_confirmed_writes("node-1")

    def up(self) -> None:
        self.compose("up", "--wait" if self.engine.program == "docker" else "-d")
        expect("the exit code of init", self.engine.run("wait", self.container("init"), timeout=400), "0")
        self.wait_for_health(NODES)

    def create(self) -> None:
        self.up()
        self.start_writer()
        reply = self.execute("env", "-u", "REDISCLI_AUTH", "redis-cli", "-h", "node-1", "ping")
        expect("PING without the password", reply, "NOAUTH Authentication required.")

    def replace_master(self, is_crash: bool) -> None:
        master, replica = self.master_and_replica()
        container = self.container(master)
        address = self.engine.address(container)
        if is_crash:
            self.engine.run("kill", container)
        else:
            self.engine.stop(container)
        self.wait_for_promotion(replica)
        self.start_with_new_address(master, address)
        wait_until(f"{master} is a replica", lambda: "slave" in self.myself(master).flags)

    def disconnect_master(self) -> None:
        master, replica = self.master_and_replica()
        with self.disconnected(master):
            self.wait_for_promotion(replica)
        wait_until(f"{master} is a replica", lambda: "slave" in self.myself(master).flags)

    def add_and_remove_node(self) -> None:
        secrets = ["--requirepass", self.password, "--masterauth", self.password]
        container = self.start_container("node-7", "--cluster-enabled", "yes", *secrets)
        wait_until("node-7 answers", lambda: self.cli("node-7", "ping") == "PONG")
        new = self.myself("node-7").id
        self.manage("add-node", "node-7:6379", "node-1:6379")
        wait_until("all know node-7", lambda: all(len(self.view(name)) == 7 for name in [*NODES, "node-7"]))
        self.wait_until_whole()
        self.manage("rebalance", "node-1:6379", "--cluster-use-empty-masters")
        expect("node-7 has keys", int(self.cli("node-7", "dbsize")) > 0, True)
        self.wait_until_whole()
        self.manage("rebalance", "node-1:6379", "--cluster-weight", f"{new}=0")
        self.wait_until_whole()
        self.manage("del-node", "node-1:6379", new)
        self.remove_container(container)
        self.manage("check", "node-1:6379")

    def manage(self, *arguments: str) -> None:
        self.execute("redis-cli", "--cluster", *arguments)

    def recreate_all(self) -> None:
        ids = [self.myself(name).id for name in NODES]
        self.engine.stop(*map(self.container, NODES))
        self.remove_writer()
        self.compose("down")
        self.up()
        self.start_writer()
        expect("the IDs of the nodes", [self.myself(name).id for name in NODES], ids)

    def back_up_and_restore(self) -> None:
        self.pause_writer()
        nodes = {name: self.myself(name) for name in NODES}
        with tempfile.TemporaryDirectory() as folder:
            for name, node in nodes.items():
                if node.slots:
                    self.back_up(name, Path(folder, node.shard))
                    expect("FLUSHALL", self.cli(name, "flushall"), "OK")
            expect("SET", self.cli("node-1", "-c", "set", "later", "1"), "OK")
            containers = [self.container(name) for name in NODES]
            self.engine.stop(*containers)
            for name, node in nodes.items():
                if node.slots:
                    self.restore(name, Path(folder, node.shard))
        self.engine.run("start", *containers)
        self.wait_until_whole()
        expect("a key from after the backup", self.cli("node-1", "-c", "exists", "later"), "0")
        self.resume_writer()


def test(engine: Engine) -> None:
    cluster = Cluster(engine, "cluster")
    steps = [
        ("create", cluster.create),
        ("stop a master, and start it with a new address", lambda: cluster.replace_master(is_crash=False)),
        ("kill a master, and start it with a new address", lambda: cluster.replace_master(is_crash=True)),
        ("disconnect a master from the network", cluster.disconnect_master),
        ("add a node, give it slots, and remove it", cluster.add_and_remove_node),
        ("stop everything, and start it in new containers", cluster.recreate_all),
        ("back up and restore", cluster.back_up_and_restore),
    ]
    run_steps(cluster, steps, cluster.check)
