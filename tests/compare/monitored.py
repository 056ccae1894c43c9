"""Three servers on loopback whose master fails over: under separate Sentinels, or as a group."""

import signal
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from enum import Enum
from pathlib import Path
from typing import Any

from harness.connection import HOST, Connection, Word
from harness.process import run
from harness.server import Server, reserve_port, temporary_folder
from harness.waiting import ServerFailure, wait_until
from program import Program

NAME = "m"
TIMEOUT_MS = 5000
# Each server and its voter open their connections from one of these, so that a firewall can tell them from clients.
SOURCES = ("127.0.0.2", "127.0.0.3", "127.0.0.4")
GROUP_PORTS = (6379, 6380, 6381)
VOTER_PORT_OFFSET = 20000


class Event(Enum):
    PLANNED = "planned"
    FORCED = "forced"
    SIGTERM = "sigterm"
    CRASH = "crash"
    FREEZE = "freeze"
    ISOLATE = "isolate"

    @property
    def is_lossless(self) -> bool:
        return self in (Event.PLANNED, Event.SIGTERM)


class Monitored(ABC):
    """A server and the voter with the same index stand for one machine. The first server begins as the master."""

    def __init__(self, password: str) -> None:
        self.password = password
        self.servers: list[Server] = []
        self.voter_ports: list[int] = []
        self._master_index = 0

    @property
    def master(self) -> Server:
        return self.servers[self._master_index]

    def ask(self, port: int, *command: Word) -> Any:
        try:
            with closing(Connection(port, 3)) as connection:
                if self.password:
                    connection.call("AUTH", self.password)
                return connection.call(*command)
        except OSError as error:
            raise ServerFailure(f"port {port}: {error}") from error

    def _common_directives(self, index: int) -> list[str]:
        password = [f"requirepass {self.password}"] if self.password else []
        return [f"bind {HOST}", f"bind-source-addr {SOURCES[index]}", "protected-mode no", *password]

    def _has_replicas(self) -> bool:
        return str(self.ask(self.master.port, "INFO", "replication")).count("state=online") == 2

    def is_whole(self) -> bool:
        state = f"status=ok,address={HOST}:{self.master.port},slaves=2,sentinels=3"
        return all(state in self.ask(port, "INFO", "sentinel") for port in self.voter_ports) and self._has_replicas()

    @abstractmethod
    def is_ready(self) -> bool:
        """Whether a failure would find the deployment at its best."""

    def named_port(self, voter_index: int) -> int | None:
        address = self.ask(self.voter_ports[voter_index], "SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME)
        return int(address[1]) if address else None

    def _request_failover(self, voter_index: int, is_coordinated: bool) -> None:
        port = self.voter_ports[voter_index]
        # Redis has no coordinated failover.
        how = ["COORDINATED"] if is_coordinated and "COORDINATED" in str(self.ask(port, "SENTINEL", "HELP")) else []
        wait_until("a failover begins", lambda: self.ask(port, "SENTINEL", "FAILOVER", NAME, *how))

    @contextmanager
    def _isolated(self, index: int) -> Iterator[None]:
        """Clients still reach the machine. Requires: a network namespace of this process' own."""
        ports, sources = f"{self.servers[index].port}, {self.voter_ports[index]}", ", ".join(SOURCES)
        rules = [f"ip {end} {SOURCES[index]} drop" for end in ("saddr", "daddr")]
        rules += [f"ip {end}addr {{ {sources} }} tcp {other}port {{ {ports} }} drop" for end, other in ("sd", "ds")]
        table = ["table ip isolation {", "chain rules {", "type filter hook input priority 0", *rules, "}", "}"]
        run("nft", "-f", "-", stdin="\n".join(table).encode())
        yield
        run("nft", "delete", "table", "ip", "isolation")

    @contextmanager
    def replaced_master(self, event: Event) -> Iterator[Server]:
        """Yields the old master when the voters name another one. Afterwards, it ends the fault."""
        old, observer = self.master, (self._master_index + 1) % len(self.servers)
        with ExitStack() as repair:
            if event in (Event.PLANNED, Event.FORCED):
                self._request_failover(observer, is_coordinated=event is Event.PLANNED)
            elif event is Event.ISOLATE:
                repair.enter_context(self._isolated(self._master_index))
            elif event is Event.FREEZE:
                old.process.signal_all(signal.SIGSTOP)
                repair.callback(old.process.signal_all, signal.SIGCONT)
            else:
                old.process.stop() if event is Event.SIGTERM else old.process.kill()
                repair.callback(old.start)
            wait_until("there is a new master", lambda: self.named_port(observer) not in (None, old.port))
            self._master_index = [server.port for server in self.servers].index(self.named_port(observer) or 0)
            yield old


class Sentinels(Monitored):
    """Signals hit only a server, so all three Sentinels survive them."""

    def __init__(
        self,
        cleanup: ExitStack,
        program: Program,
        sentinel: Path,
        password: str = "",
        directives: Sequence[list[str]] = (),
    ) -> None:
        """`directives` has further ones for each server, if it is not empty."""
        super().__init__(password)
        for index, own in enumerate(directives or [[] for _ in SOURCES]):
            role = [f"replicaof {HOST} {first.port}" for first in self.servers[:1]]
            login = [f"masterauth {password}"] if password else []
            common = [*self._common_directives(index), f"replica-announce-ip {HOST}"]
            self.servers.append(program.start(cleanup, *common, *login, *own, *role))
        wait_until("the master has its replicas", self._has_replicas)
        self.voter_ports = [self._start_sentinel(cleanup, sentinel, index) for index in range(len(SOURCES))]

    def _start_sentinel(self, cleanup: ExitStack, program: Path, index: int) -> int:
        config, port = temporary_folder(cleanup) / "sentinel.conf", reserve_port(cleanup)
        lines = [
            f"port {port}",
            *self._common_directives(index),
            f"sentinel announce-ip {HOST}",
            f"sentinel monitor {NAME} {HOST} {self.master.port} 2",
            f"sentinel down-after-milliseconds {NAME} {TIMEOUT_MS}",
            f"sentinel failover-timeout {NAME} {2 * TIMEOUT_MS}",
            *([f"sentinel auth-pass {NAME} {self.password}"] if self.password else []),
        ]
        config.write_text("\n".join([*lines, ""]))
        return Server(cleanup, program, config, port, "--sentinel").port

    def is_ready(self) -> bool:
        return self.is_whole()


class Group(Monitored):
    """Requires: a network namespace of this process' own, because the ports are fixed."""

    def __init__(self, cleanup: ExitStack, program: Path, password: str) -> None:
        super().__init__(password)
        members = " ".join(f"{HOST}:{port}" for port in GROUP_PORTS)
        for index, port in enumerate(GROUP_PORTS):
            config = temporary_folder(cleanup) / "server.conf"
            lines = [f"port {port}", *self._common_directives(index), f"group-name {NAME}", f"group-members {members}"]
            config.write_text("\n".join([*lines, ""]))
            self.servers.append(Server(cleanup, program, config, port))
            self.voter_ports.append(port + VOTER_PORT_OFFSET)

    def is_ready(self) -> bool:
        return self.is_whole() and "failover_protection:full" in self.ask(self.master.port, "INFO", "replication")
