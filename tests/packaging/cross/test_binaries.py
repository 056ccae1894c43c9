"""The portable binaries work with each other, and need nothing from the distribution."""

import os
import shlex
import shutil
import unittest
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from harness.connection import HOST, Word
from harness.process import Process, run
from harness.server import Server, reserve_port, temporary_folder
from harness.waiting import PATIENCE_SECONDS, wait_until

X86_64, AARCH64 = (Path(os.environ["BALAS_UNPACKED"], name, "balas") for name in ("x86_64", "aarch64"))
QEMU = "qemu-aarch64-static"
DIRECTIVES = ["enable-debug-command yes", "repl-diskless-sync-delay 0", "list-max-listpack-size 4"]
# The further commands hash, calculate with floats, or have code for one architecture.
WRITES = (Path(__file__).parents[2] / "old_releases/writes.txt").read_bytes() + (
    rb"""SET "\xff\x80" "\xfe"
INCRBYFLOAT float 1.1e-7
GEOADD places 13.361389 38.115556 Palermo
JSON.SET document $ '{"years":[1815,1852.5]}'
BF.ADD filter ada
EVAL "for i = 1, 4000 do redis.call('pfadd', KEYS[1], i) end return redis.call('pfcount', KEYS[1])" 1 visitors
HSET item:1 title "running shoes" vector aaaabbbb
HSET item:2 title "walking boots" vector bbbbaaaa
"""
)
INDEX = "FT.CREATE items PREFIX 1 item: SCHEMA title TEXT vector VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
READS = b"""DEBUG DIGEST
BF.EXISTS filter ada
JSON.GET document
BITCOUNT visitors
FT.SEARCH items run WITHSCORES
FT.SEARCH items "*=>[KNN 1 @vector $v]" PARAMS 2 v bbbbaaaa DIALECT 2
"""


def setUpModule() -> None:
    run("ip", "link", "set", "lo", "up")


def call(server: Server, *command: Word) -> Any:
    with closing(server.connect()) as connection:
        return connection.call(*command)


def cli(server: Server, commands: bytes) -> str:
    return run(str(X86_64), "cli", "-c", "-e", "-p", str(server.port), stdin=commands, timeout=PATIENCE_SECONDS)


def wait_for(server: Server, command: str, text: str) -> None:
    wait_until(f"the reply to {command} has {text}", lambda: text in call(server, *command.split()))


def wait_until_lists_master(server: Server, master: Server) -> None:
    def is_listed() -> bool:
        return str(master.port) in (first[1] for _, _, first, *_ in call(server, "CLUSTER", "SLOTS"))

    wait_until(f"{server.port} lists {master.port} as a master", is_listed)


def wait_for_copy(master: Server, replica: Server) -> None:
    wait_for(replica, "INFO", "master_link_status:up")
    wait_for(replica, "DEBUG DIGEST", call(master, "DEBUG", "DIGEST"))


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.cleanup = ExitStack()
        self.addCleanup(self.cleanup.close)


class PagesOf4KB(Case):
    page_bytes = 4 << 10

    def setUp(self) -> None:
        super().setUp()
        self.emulated = temporary_folder(self.cleanup) / "balas"
        self.emulated.write_text(f'#!/bin/sh\nexec {QEMU} -p {self.page_bytes} {shlex.quote(str(AARCH64))} "$@"\n')
        self.emulated.chmod(0o755)

    def start(self, program: Path, *directives: str) -> Server:
        return Server.temporary(self.cleanup, program, [*DIRECTIVES, *directives])

    def test_each_architecture_loads_the_files_of_the_other(self) -> None:
        replies = []
        for writer, reader in ((X86_64, self.emulated), (self.emulated, X86_64)):
            server = self.start(writer, "appendonly yes")
            call(server, *INDEX.split())
            cli(server, WRITES)
            replies.append(cli(server, READS))
            call(server, "SAVE")
            for uses_aof in ("yes", "no"):
                self.assertTrue(server.process.stop())
                config = server.folder / "server.conf"
                server = Server(self.cleanup, reader, config, server.port, "--appendonly", uses_aof)
                replies.append(cli(server, READS))
        self.assertRegex(replies[0], "(?s)running shoes.*walking boots")
        self.assertEqual(set(replies), {replies[0]})

    def test_both_architectures_form_a_cluster_and_fail_over(self) -> None:
        directives = ["cluster-enabled yes", "cluster-secret a-secret-for-tests"]
        masters = [self.start(program, *directives) for program in (X86_64, self.emulated, X86_64)]
        replicas = [self.start(program, *directives) for program in (self.emulated, X86_64)]
        addresses = [f"{HOST}:{master.port}" for master in masters]
        run(str(self.emulated), "cli", "--cluster", "create", *addresses, "--cluster-yes", timeout=PATIENCE_SECONDS)
        for master in masters:
            wait_for(master, "CLUSTER INFO", "cluster_state:ok")
        cli(masters[0], WRITES)
        shards = list(zip(masters, replicas, strict=False))
        for master, replica in shards:
            master_id = call(master, "CLUSTER", "MYID")
            call(replica, "CLUSTER", "MEET", HOST, master.port, call(master, "CONFIG", "GET", "cluster-port")[1])
            wait_for(replica, "CLUSTER INFO", "cluster_state:ok")
            call(replica, "CLUSTER", "REPLICATE", master_id)
            wait_for_copy(master, replica)
            for voter in masters:
                wait_for(voter, "CLUSTER NODES", f"slave {master_id}")
        cli(masters[0], b"".join(b"SET key:%d value\n" % number for number in range(100)))
        for master, replica in shards:
            wait_for_copy(master, replica)
            master.process.kill()
            wait_for(replica, "INFO", "role:master")
        for survivor in (*replicas, masters[2]):
            # The state is also ok on a node that has not heard of the failure, and still redirects to the old master.
            for replica in replicas:
                wait_until_lists_master(survivor, replica)
            wait_for(survivor, "CLUSTER INFO", "cluster_state:ok")
        values = cli(replicas[1], b"".join(b"GET key:%d\n" % number for number in range(100)))
        self.assertEqual(values.count("value"), 100)

    def test_values_survive_when_the_memory_around_them_is_returned(self) -> None:
        server = self.start(self.emulated)
        values = {f"{size}:{letter}": letter * size for size in (50, 5000, 70_000, 600_000) for letter in "abcdefgh"}
        for key, value in values.items():
            call(server, "MSET", key, value, f"freed:{key}", value)
        # A value of this size has a mapping of its own, which then grows.
        for offset in (70_000_001, 150_000_001):
            call(server, "SETRANGE", "mapped", offset, "x")
        self.assertEqual(call(server, "GETRANGE", "mapped", 70_000_000, 70_000_002), "\0x\0")
        call(server, "DEL", "mapped", *(f"freed:{key}" for key in values))
        call(server, "MEMORY", "PURGE")
        self.assertEqual([key for key, value in values.items() if call(server, "GET", key) != value], [])


class PagesOf64KB(PagesOf4KB):
    page_bytes = 64 << 10


class EmptySystem(Case):
    """The root folder has no library and no shell."""

    def setUp(self) -> None:
        super().setUp()
        self.root = temporary_folder(self.cleanup)
        self.install_system()
        for folder in ("etc", "proc"):
            (self.root / folder).mkdir(exist_ok=True)
        files = {
            "hosts": f"{HOST} in-hosts.test",
            "resolv.conf": f"nameserver {HOST}",
            "group": "clients:x:0:",
            # A program that follows this file loads modules, or finds no name.
            "nsswitch.conf": "hosts: myhostname\ngroup: compat",
        }
        for name, text in files.items():
            (self.root / "etc" / name).unlink(missing_ok=True)
            (self.root / "etc" / name).write_text(text + "\n")
        self.spawn("dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", f"--address=/in-dns.test/{HOST}")

    def install_system(self) -> None:
        pass

    def spawn(self, *command: str) -> None:
        self.cleanup.callback(Process(command, self.root, self.root / "log").kill)

    def serves_and_resolves_names(self, *programs: Path) -> None:
        for program in programs:
            shutil.copy(program, self.root)
        balas = ["unshare", f"--root={self.root}", "--mount-proc", *(f"/{program.name}" for program in programs)]
        run(*balas, "--version")
        master, port = Server.temporary(self.cleanup, X86_64, DIRECTIVES), reserve_port(self.cleanup)
        call(master, "SET", "key", "value")
        options = f"--port {port} --replicaof in-dns.test {master.port} --unixsocket /socket --unixsocketgroup clients"
        self.spawn(*balas, "server", *options.split())
        get = [*balas, "cli", "-h", "in-hosts.test", "-p", str(port), "get", "key"]
        wait_until("the replica has the key", lambda: run(*get) == "value")

    def test_x86_64(self) -> None:
        self.serves_and_resolves_names(X86_64)

    def test_aarch64(self) -> None:
        self.serves_and_resolves_names(Path(shutil.which(QEMU) or QEMU), AARCH64)


@unittest.skipUnless("BALAS_SYSTEM" in os.environ, "BALAS_SYSTEM is not set")
class GivenSystem(EmptySystem):
    """The root folder is a copy of that of another distribution."""

    def install_system(self) -> None:
        # A device would be copied by reading it, and /dev/full has no end.
        devices = shutil.ignore_patterns("dev")
        shutil.copytree(os.environ["BALAS_SYSTEM"], self.root, symlinks=True, ignore=devices, dirs_exist_ok=True)
