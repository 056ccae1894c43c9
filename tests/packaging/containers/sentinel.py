"""The life of the group of deploy/compose/sentinel, while a client writes through HAProxy and the voters."""

import tempfile
from contextlib import suppress
from pathlib import Path

from deployment import Deployment, run_steps
from harness import ROOT
from harness.containers import Engine, expect
from harness.waiting import Failure, wait_until

SERVERS = ["server-1", "server-2", "server-3"]
SENTINELS = ["sentinel-1", "sentinel-2", "sentinel-3"]


class Group(Deployment):
    def ask(self, sentinel: str, *arguments: str) -> list[str]:
        return self.cli(sentinel, "-p", "26379", "sentinel", *arguments).splitlines()

    def master(self) -> str:
        """Returns the master that the first voter with an answer names."""
        for sentinel in SENTINELS:
            with suppress(Failure):
                if address := self.ask(sentinel, "get-master-addr-by-name", "mymaster"):
                    return address[0]
        raise Failure("no voter names a master")

    def all_know_replicas(self, count: int) -> bool:
        replies = (self.ask(sentinel, "replicas", "mymaster") for sentinel in SENTINELS)
        return all(reply.count("runid") == count for reply in replies)

    def wait_for_failover(self, old_master: str) -> None:
        wait_until(f"{old_master} is replaced", lambda: self.master() != old_master)
        self.wait_for_writes()

    def wait_until_whole(self) -> None:
        wait_until("the master has two replicas", lambda: self.replicas_online() == 2)
        wait_until("the Sentinels know two replicas", lambda: self.all_know_replicas(2))
        wait_until("a failover is possible", lambda: self.execute("balas", "sentinel", "check", "sentinel-1:26379"))

    def replicas_online(self) -> int:
        return sum("state=online" in value for value in self.info(self.master(), "replication").values())

    def check(self) -> None:
        self.wait_until_whole()
        self.wait_for_writes()
        self.expect_confirmed_writes("master")

    def create(self) -> None:
        self.compose("up", "-d")
        self.wait_for_health(SERVERS)
        self.start_writer()
        for host, port in [("server-1", "6379"), ("master", "6379"), ("sentinel-1", "26379")]:
            reply = self.execute("env", "-u", "REDISCLI_AUTH", "redis-cli", "-h", host, "-p", port, "ping")
            expect(f"PING to {host} without the password", reply, "NOAUTH Authentication required.")

    def replace_master(self, is_crash: bool) -> None:
        master = self.master()
        container = self.container(master)
        address = self.engine.address(container)
        if is_crash:
            self.engine.run("kill", container)
        else:
            self.engine.stop(container)
        self.wait_for_failover(master)
        self.start_with_new_address(master, address)

    def disconnect_master(self) -> None:
        master = self.master()
        with self.disconnected(master, SENTINELS[SERVERS.index(master)]):
            self.wait_for_failover(master)

    def lose_volume_of_master(self) -> None:
        master = self.master()
        container = self.container(master)
        self.engine.run("exec", container, "sh", "-c", "rm -r /data/*")
        self.engine.run("kill", container)
        self.engine.run("wait", container)
        self.engine.run("start", container)
        self.wait_for_failover(master)

    def recreate_all(self) -> None:
        # The first server misses the last writes, so they are lost if it starts as the master.
        self.engine.stop(self.container("server-1"))
        self.wait_for_failover("server-1")
        self.compose("stop")
        self.remove_writer()
        self.compose("down")
        self.password += " changed"
        self.create()

    def upgrade(self) -> None:
        self.compose("stop", *SENTINELS)
        # As in `down`, the client writes until the servers stop.
        self.compose("stop")
        self.remove_writer()
        self.compose("down")
        self.source, self.image = ROOT, self.engine.image
        self.create()

    def back_up_and_restore(self) -> None:
        self.pause_writer()
        master = self.master()
        containers = [self.container(name) for name in SERVERS]
        with tempfile.TemporaryDirectory() as folder:
            backup = Path(folder, "dump.rdb")
            self.back_up(master, backup)
            expect("FLUSHALL", self.cli(master, "flushall"), "OK")
            expect("SET", self.cli(master, "set", "later", "1"), "OK")
            self.engine.stop(*containers)
            self.restore(master, backup)
        self.engine.run("start", *reversed(containers))
        self.wait_until_whole()
        expect("a key from after the backup", self.cli(self.master(), "exists", "later"), "0")
        self.resume_writer()


def test(engine: Engine) -> None:
    group = Group(engine, "sentinel")
    steps = [
        ("create", group.create),
        ("stop the master, and start it with a new address", lambda: group.replace_master(is_crash=False)),
        ("kill the master, and start it with a new address", lambda: group.replace_master(is_crash=True)),
        ("disconnect the master from the network", group.disconnect_master),
        ("restart the master with an empty volume", group.lose_volume_of_master),
        ("stop everything, and start it in new containers with a new password", group.recreate_all),
        ("back up and restore", group.back_up_and_restore),
    ]
    run_steps(group, steps, group.check)


def test_upgrade(engine: Engine, source: Path, image: str) -> None:
    """Follows docs/tasks/containers.md, from the Compose file in `source`. The client keeps its addresses."""
    group = Group(engine, "sentinel")
    group.source, group.image = source, image
    steps = [
        ("create with the earlier release", group.create),
        ("fail over", lambda: group.replace_master(is_crash=False)),
        ("stop everything, and start it with this release", group.upgrade),
        ("kill the master, and start it with a new address", lambda: group.replace_master(is_crash=True)),
    ]
    run_steps(group, steps, group.check)
