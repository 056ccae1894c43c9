"""The hosts of a life, and what they say about their cluster."""

import threading
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar, cast

from faults.disk import Disk
from faults.host import Host
from faults.journal import Journal
from faults.network import Network
from harness.connection import Command, Word
from harness.store import Store
from harness.waiting import PATIENCE_SECONDS, ServerFailure, require, wait_until_passes
from life.evictions import Evictions
from life.history import History, keys_of
from life.scenario import Feature
from life.settings import ADMIN, FOLDER, HOST_AT, Settings

Result = TypeVar("Result")

REPLY_SECONDS = 30
POLL_SECONDS = 0.7
INFO = ["INFO", "server", "memory", "replication"]


def eventually(check: Callable[[], Result]) -> Result:
    return cast(Result, wait_until_passes(check, PATIENCE_SECONDS, POLL_SECONDS))


def parse_slots(words: Sequence[str]) -> tuple[range, ...]:
    """Parses words such as `5` and `0-99`, and skips all others."""
    bounds = [word.split("-") for word in words if word.replace("-", "").isdigit()]
    return tuple(range(int(ends[0]), int(ends[-1]) + 1) for ends in bounds)


@dataclass(frozen=True)
class Node:
    """A line of CLUSTER NODES."""

    id: str
    host: str
    master_id: str
    is_suspected: bool
    slots: tuple[range, ...]
    has_unanswered_ping: bool = field(compare=False)

    @staticmethod
    def parse(line: str) -> "Node":
        node_id, address, flags, master_id, *rest = line.split()
        host = HOST_AT.get(address.partition("@")[0], address)
        return Node(node_id, host, master_id, "fail" in flags, parse_slots(rest[4:]), rest[0] != "0")

    def owns(self, slot: int) -> bool:
        return any(slot in slots for slots in self.slots)


class View(list[Node]):
    @property
    def masters(self) -> list[Node]:
        return [node for node in self if node.slots]

    def replicas_of(self, master: Node) -> list[Node]:
        return [node for node in self if node.master_id == master.id]


class Cluster:
    def __init__(self, settings: Settings, disk_library: bytes, peers: Path) -> None:
        self.settings, self.journal, self.network = settings, Journal(), Network()
        settings.write_files()
        (FOLDER / "disk.so").write_bytes(disk_library)
        self.store = Store(FOLDER / "store", peers) if settings.has(Feature.STORE) else None
        self.backups = "s3://backups/life" if self.store else str(FOLDER / "backups")
        (FOLDER / "backups").mkdir()
        self.hosts: dict[str, Host] = {}
        # Without the nodes that are joining, leaving or lost.
        self.members: list[str] = []
        self.evictions = Evictions(settings)
        # Commands, and words that each member has in its reply because of `changes.py`.
        self.changed: dict[tuple[str, ...], list[str]] = {}
        self.keys = keys_of(settings.scenario.features)
        self.history = History({key: {"0"} for key in self.keys})
        # The moment at which the last command of an operation has started.
        self.command_begin = 0.0

    def program_of(self, host: str) -> Path:
        """Returns a symbolic link."""
        return FOLDER / f"{host}.program"

    def install(self, host: str, program: Path) -> None:
        self.program_of(host).unlink(missing_ok=True)
        self.program_of(host).symlink_to(program)

    def start(self, name: str, program: Path) -> None:
        """Starts a new host, or a retired one with its old data files."""
        self.install(name, program)
        if name not in self.hosts:
            self.network.plug(name)
            disk, log = Disk(FOLDER / name, FOLDER / "disk.so", self.settings.disk_bytes), FOLDER / f"{name}.log"
            self.hosts[name] = Host(name, self.program_of(name), self.settings, disk, log, self.journal)
            threading.Thread(target=self.hosts[name].supervise, daemon=True).start()
        self.hosts[name].disk.delete("server.conf")
        self.settings.write_users(name)
        self.hosts[name].start()
        wait_until_passes(lambda: self.ask(name, "PING"), PATIENCE_SECONDS, 0.05)

    def retire(self, name: str) -> None:
        with self.hosts[name].control:
            self.evictions.unwatch(name)
            self.hosts[name].kill()

    def ask_all(self, host: str, commands: Sequence[Command], user: str = ADMIN, database: int = 0) -> list[list[str]]:
        try:
            with closing(self.settings.connect(host, user, REPLY_SECONDS, database)) as client:
                return client.ask_all(commands)
        except (OSError, ServerFailure) as error:
            raise ServerFailure(f"{host} answers {' '.join(map(str, commands[0][:2]))} with: {error}") from error

    def ask(self, host: str, *command: Word) -> list[str]:
        return self.ask_all(host, [command])[0]

    def state(self, host: str) -> tuple[View, dict[str, str]]:
        """Returns CLUSTER NODES, and the fields of CLUSTER INFO and INFO."""
        (nodes,), *infos = self.ask_all(host, [["CLUSTER", "NODES"], ["CLUSTER", "INFO"], INFO])
        view = View(sorted(map(Node.parse, nodes.splitlines()), key=lambda node: node.host))
        return view, dict(line.split(":", 1) for (info,) in infos for line in info.splitlines() if ":" in line)

    def info(self, host: str) -> dict[str, str]:
        return self.state(host)[1]

    def require_pong(self, host: str, sender: str) -> None:
        is_waiting = any(node.host == sender and node.has_unanswered_ping for node in self.state(host)[0])
        require(not is_waiting, f"{host} waits for a pong from {sender}")

    def agreed_view(self, without: Sequence[str] = ()) -> View:
        """Raises `ServerFailure` unless the members agree on masters that serve, and the replicas follow these."""
        hosts = [host for host in self.members if host not in without]
        views = []
        for host in hosts:
            view, info = self.state(host)
            views.append(view)
            require(info["cluster_state"] == "ok", f"{host} says that the cluster is down")
            require(info["cluster_slots_ok"] == "16384", f"{host} says that only some slots are served")
            require(view.masters == views[0].masters, f"{hosts[0]} and {host} disagree on the masters")
            require(not any(node.host in without for node in view.masters), f"{without} is not replaced")
            require(not any(node.is_suspected for node in view if node.host in hosts), f"{host} suspects a node")
            require(info.get("master_link_status") != "down", f"{host} has no link to its master")
            status = info.get("in_sync_status")
            require(status not in ("waiting", "outside"), f"{host} is {status}: {info.get('in_sync_warning')}")
        return views[0]
