"""Upgrades a cluster and a Sentinel group node by node, with the steps of docs/tasks/upgrading.md.

Clients write values of all types meanwhile. Afterwards, each acknowledged write and all earlier data must be there.
"""

import argparse
import random
import shlex
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

from harness.connection import HOST, Connection, Word
from harness.process import run
from harness.server import Server, reserve_port, temporary_folder
from harness.waiting import PATIENCE_SECONDS, Failure, ServerFailure, require, wait_until, wait_until_passes

DIRECTIVES = ["appendonly yes", "repl-diskless-sync-delay 0", "enable-debug-command yes"]
WRITERS = 4
# A write, the command that reads it back, and a part of the reply. `n` is a new number, and `k` spreads the keys.
LOAD = [
    ("SET string:{n} {n}", "GET string:{n}", "{n}"),
    ("SET expiring:{n} a EXAT 7258118400", "EXPIRETIME expiring:{n}", "7258118400"),
    ("RPUSH list:{n} {n}", "LINDEX list:{n} 0", "{n}"),
    ("SADD set:{k} {n}", "SISMEMBER set:{k} {n}", "1"),
    ("HSET hash:{k} {n} {n}", "HGET hash:{k} {n}", "{n}"),
    ("ZADD sorted:{k} {n} {n}", "ZSCORE sorted:{k} {n}", "{n}"),
    ("XADD stream:{n} * field value{n}", "XRANGE stream:{n} - +", "value{n}"),
    ("PFADD distinct:{n} a b", "PFCOUNT distinct:{n}", "2"),
    ("BF.ADD filter:{k} {n}", "BF.EXISTS filter:{k} {n}", "1"),
    ("JSON.SET json:{n} $ [{n}]", "JSON.GET json:{n}", "[{n}]"),
    ("HSET document:{n} n {n}", "FT.SEARCH documents '@n:[{n} {n}]'", "document:{n}"),
    ("FCALL store 1 function:{n} {n}", "GET function:{n}", "{n}"),
]
LIBRARY = """#!lua name=library
redis.register_function('store', function(keys, args) return redis.call('SET', keys[1], args[1]) end)"""
# The errors after which a client of a cluster or of Sentinels tries again.
PASSING_ERRORS = ("MOVED", "READONLY", "LOADING", "TRYAGAIN", "CLUSTERDOWN")


def ask(server: Server, *command: Word) -> Any:
    with closing(server.connect()) as connection:
        return connection.call(*command)


def info(server: Server) -> dict[str, str]:
    with closing(server.connect()) as connection:
        return connection.info()


class Client(ExitStack):
    """Follows redirects, and repeats a command after a failover. `find_port` names the server to ask first."""

    def __init__(self, find_port: Callable[[], int]) -> None:
        super().__init__()
        self._find_port = find_port
        self._port: int | None = None
        self._connections: dict[int, Connection] = {}

    def call(self, line: str) -> Any:
        return wait_until_passes(partial(self._attempt, shlex.split(line)), poll_seconds=0.01)

    def _attempt(self, command: list[str], redirects: int = 5) -> Any:
        try:
            self._port = self._port or self._find_port()
            if self._port not in self._connections:
                self._connections[self._port] = self.enter_context(closing(Connection(self._port, PATIENCE_SECONDS)))
            return self._connections[self._port].call(*command)
        except (OSError, ServerFailure) as error:
            if str(error).startswith("MOVED") and redirects > 0:
                self._port = int(str(error).rpartition(":")[2])
                return self._attempt(command, redirects - 1)
            if isinstance(error, ServerFailure) and not str(error).startswith(PASSING_ERRORS):
                raise RuntimeError(f"{shlex.join(command)}: {error}") from None
            self.close()
            self._port, self._connections = None, {}
            raise Failure(f"{shlex.join(command)}: {error}") from None


def load_lines(number: int) -> list[str]:
    return [text.format(n=number, k=number % 97) for text in LOAD[number % len(LOAD)]]


def write(client: Client, number: int, stop: threading.Event) -> dict[int, float]:
    """Returns the numbers of the acknowledged writes, each with the seconds that it took."""
    acknowledged = {}
    with client:
        while not stop.wait(0.001):
            start = time.monotonic()
            client.call(load_lines(number)[0])
            acknowledged[number] = time.monotonic() - start
            number += WRITERS
    return acknowledged


class Deployment:
    """All processes start through one link, so each runs the program that was installed at its start."""

    def __init__(self, cleanup: ExitStack, old: Path, new: Path) -> None:
        self.cleanup, self.new = cleanup, new
        self.folder = temporary_folder(cleanup)
        self.program = self.folder / "balas"
        self.program.symlink_to(old)
        self.servers: list[Server] = []
        self.sentinels: list[Server] = []

    def add_server(self, *directives: str) -> Server:
        self.servers.append(Server.temporary(self.cleanup, self.program, [*DIRECTIVES, *directives]))
        return self.servers[-1]

    def tool(self, *words: str) -> str:
        return run(str(self.program), *words, timeout=5 * PATIENCE_SECONDS)

    def masters(self) -> list[Server]:
        return [server for server in self.servers if info(server)["role"] == "master"]

    def digests(self, keys: list[str]) -> list[Any]:
        """Returns the checksums and expiry times of these keys, on whichever master they are."""
        return sorted(
            (key, ask(master, "DEBUG", "DIGEST-VALUE", key), ask(master, "PEXPIRETIME", key))
            for master in self.masters()
            for key in set(ask(master, "KEYS", "*")).intersection(keys)
        )

    def replicas_equal_masters(self) -> bool:
        copies = Counter(ask(server, "DEBUG", "DIGEST") for server in self.servers)
        return len(copies) == len(self.masters()) and len(set(copies.values())) == 1

    def fill(self, client: Client) -> list[str]:
        """Returns the keys."""
        for line in Path(__file__).with_name("writes.txt").read_text().splitlines():
            client.call(line)
        client.call("FT.CREATE documents PREFIX 1 document: SCHEMA n NUMERIC")
        for master in self.masters():
            ask(master, "FUNCTION", "LOAD", LIBRARY)
        return [key for master in self.masters() for key in ask(master, "KEYS", "*")]

    def upgrade_under_load(self, find_port: Callable[[], int], restart_all: Callable[[], None]) -> str:
        client, first = self.cleanup.enter_context(Client(find_port)), self.servers[0]
        keys = self.fill(client)
        digests, old_version = self.digests(keys), info(first)["balas_version"]
        stop = threading.Event()
        with ThreadPoolExecutor(WRITERS) as pool:
            writers = [pool.submit(write, Client(find_port), number, stop) for number in range(WRITERS)]
            try:
                self.tool("backup", address(first), str(self.folder / "backup"))
                self.program.unlink()
                self.program.symlink_to(self.new)
                restart_all()
            finally:
                stop.set()
        writes = {number: seconds for writer in writers for number, seconds in writer.result().items()}
        for server in self.servers + self.sentinels:
            require(self.new.samefile(f"/proc/{server.process.pid}/exe"), f"{address(server)} runs the old program")
        lost = [line for line, read, part in map(load_lines, writes) if part not in str(client.call(read))]
        require(not lost, f"{len(lost)} of {len(writes)} acknowledged writes are lost, such as {lost[:5]}")
        require(self.digests(keys) == digests, "the data from before the upgrade has changed")
        wait_until("the replicas have the data of their masters", self.replicas_equal_masters, 1)
        self.tool("backup", "--verify", str(self.folder / "backup"))
        return (
            f"{old_version} to {info(first)['balas_version']}, none of {len(writes)} acknowledged writes is lost, "
            f"and the slowest took {max(writes.values()):.2f} s"
        )


def address(server: Server) -> str:
    return f"{HOST}:{server.port}"


def restart(server: Server) -> None:
    require(server.process.stop(), f"{address(server)} has not ended in good order")
    server.start()


def cluster(deployment: Deployment) -> str:
    nodes = [deployment.add_server("cluster-enabled yes") for _ in range(6)]
    deployment.tool("cluster", "create", *map(address, nodes), "--replicas", "1", "--yes")
    check = partial(deployment.tool, "cluster", "check", address(nodes[0]))
    wait_until_passes(check)

    def restart_all() -> None:
        # The nodes are children of this process, so the tool's command asks for each restart with a file.
        requests = temporary_folder(deployment.cleanup)
        command = f"touch {shlex.quote(str(requests))}/$BALAS_PORT"
        with ThreadPoolExecutor(1) as pool:
            tool = pool.submit(deployment.tool, "cluster", "restart", address(nodes[0]), "--command", command)
            while not tool.done():
                wait_until("the tool goes on", lambda: tool.done() or any(requests.iterdir()))
                for request in list(requests.iterdir()):
                    request.unlink()
                    restart(next(node for node in nodes if node.port == int(request.name)))
        tool.result()
        wait_until_passes(check)

    return deployment.upgrade_under_load(lambda: random.choice(nodes).port, restart_all)


def sentinel(deployment: Deployment) -> str:
    master, sentinels, cleanup = deployment.add_server(), deployment.sentinels, deployment.cleanup
    replicas = [deployment.add_server(f"replicaof {HOST} {master.port}") for _ in range(2)]
    for _ in range(3):
        config, port = temporary_folder(cleanup) / "sentinel.conf", reserve_port(cleanup)
        config.write_text(f"bind {HOST}\nport {port}\nsentinel monitor mymaster {HOST} {master.port} 2\n")
        sentinels.append(Server(cleanup, deployment.program, config, port, "--sentinel"))
    check = partial(deployment.tool, "sentinel", "check", address(sentinels[0]))
    wait_until_passes(check)

    def master_port() -> int:
        return int(ask(random.choice(sentinels), "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1])

    def restart_all() -> None:
        for server in sentinels + replicas:
            restart(server)
            wait_until_passes(check)
        deployment.tool("sentinel", "failover", address(sentinels[0]))
        wait_until_passes(check)
        restart(master)
        wait_until_passes(check)

    return deployment.upgrade_under_load(master_port, restart_all)


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/old_releases/upgrade", description=__doc__)
    parser.add_argument("old", type=Path, help="the program of the previous release")
    parser.add_argument("new", type=Path, help="the program of this release")
    options = parser.parse_args()
    # SIGTERM stops the servers, as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for upgrade in (cluster, sentinel):
        try:
            with ExitStack() as cleanup:
                result = upgrade(Deployment(cleanup, options.old.resolve(), options.new.resolve()))
        except Failure as failure:
            sys.exit(f"{upgrade.__name__}: {failure}")
        print(f"{upgrade.__name__}: {result}", flush=True)


if __name__ == "__main__":
    main()
