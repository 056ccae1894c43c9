"""The hosts of a scenario, and their configuration.

A host is one server or Sentinel. It has a machine of its own, unless its name has a suffix: a0@m0 and s0@m0 share m0.
In a group, each server has a voter, and a host with the name of a Sentinel is the witness.
"""

from dataclasses import dataclass
from enum import Enum

SERVER_PORT = 6379
BUS_PORT = 16379
SENTINEL_PORT = 26379
PORTS = (SERVER_PORT, BUS_PORT, SENTINEL_PORT)
MASTER_NAME = "a"
QUORUM = 2
SENTINELS = ("s0", "s1", "s2")


@dataclass(frozen=True)
class Shard:
    name: str
    slots: tuple[int, int]
    # A hash tag of one of these slots.
    tag: str
    # The first one is the master at the beginning.
    hosts: tuple[str, ...]


class Persistence(Enum):
    NONE = ('save ""',)
    RDB = ("save 3600 1 300 100 60 10000",)
    EVERYSEC = ('save ""', "appendonly yes", "appendfsync everysec")
    ALWAYS = ('save ""', "appendonly yes", "appendfsync always")

    @property
    def has_aof(self) -> bool:
        return "appendonly yes" in self.value

    @property
    def has_snapshots(self) -> bool:
        return self is Persistence.RDB


class ProxyKind(Enum):
    """What a proxy does with the source of a connection."""

    OPAQUE = "changes addresses and ports"
    KEEPS_PORTS = "changes addresses and keeps ports"
    KEEPS_ADDRESSES = "keeps addresses and changes ports"
    TRANSPARENT = "keeps addresses and ports"


class Replication(Enum):
    """What an acknowledged write is."""

    # No directive sets the mode. Balas then has `auto`, and stock servers replicate asynchronously.
    DEFAULT = "default"
    ASYNC = "async"
    SYNC = "sync"
    # Replication is asynchronous, and the clients ask for one replica after each write.
    WAIT = "WAIT"


@dataclass(frozen=True)
class Deployment:
    is_cluster: bool
    # Of the first shard.
    replicas: int
    timeout_seconds: int
    persistence: Persistence
    proxy: ProxyKind | None = None
    # The hosts that run another program than the one under test.
    mixed_hosts: tuple[str, ...] = ()
    # Further directives of the servers.
    directives: tuple[str, ...] = ()
    # Whether each start of a server undoes CONFIG REWRITE, as in a container.
    resets_config: bool = False
    # Of each other shard of a cluster.
    other_replicas: int = 1
    replication: Replication = Replication.DEFAULT
    min_sync_replicas: int = 0
    disk_bytes: int = 8 << 20
    # Whether each host of the first shard has a publisher and a subscriber.
    has_audience: bool = False
    # Whether each start of a Sentinel has its first file, and so a new ID.
    resets_sentinel_config: bool = False
    # Whether the first shard gets no old keys, and no writes until the faults have ended.
    is_unused: bool = False
    # Further hosts, from x0 on. They are no part of the deployment, and only a fault starts them.
    clones: tuple[str, ...] = ()
    # Whether the disks record each fsync, so that a power failure can undo all other writes.
    records_syncs: bool = False
    # Whether the hosts are the three members of a group. With one replica, the third member is a witness.
    is_group: bool = False

    @property
    def kind(self) -> str:
        """Its name for `--only`."""
        if self.is_group:
            return "group"
        return "cluster" if self.is_cluster else "sentinel" if self.sentinels else "pair"

    @property
    def shards(self) -> list[Shard]:
        def shard(name: str, slots: tuple[int, int], tag: str, replicas: int) -> Shard:
            return Shard(name, slots, tag, tuple(f"{name}{number}" for number in range(1 + replicas)))

        first = shard(MASTER_NAME, (0, 5460), "{b}", self.replicas)
        second = shard("b", (5461, 10922), "{c}", self.other_replicas)
        third = shard("c", (10923, 16383), "{a}", self.other_replicas)
        return [first, second, third] if self.is_cluster else [first]

    @property
    def servers(self) -> list[str]:
        return [host for shard in self.shards for host in shard.hosts]

    @property
    def masters(self) -> list[str]:
        """The masters at the beginning."""
        return [shard.hosts[0] for shard in self.shards]

    @property
    def sentinels(self) -> list[str]:
        """The hosts that have no data."""
        return [] if self.is_cluster else list(SENTINELS[1 + self.replicas :] if self.is_group else SENTINELS)

    @property
    def hosts(self) -> list[str]:
        return self.servers + self.sentinels

    @property
    def group_voters(self) -> list[str]:
        """The names under which clients reach the voters of a group. They are not hosts."""
        machines = map(machine_of, self.hosts)
        return list(map("@".join, zip(SENTINELS, machines, strict=True))) if self.is_group else []

    def config(self, host: str) -> list[str]:
        common = ["bind 0.0.0.0", "protected-mode no"]
        if self.is_group:
            timeout = f"group-timeout {1000 * self.timeout_seconds}"
            return [*common, *self._group_config(), timeout, *self._server_config(host)]
        own = self._sentinel_config(host) if is_sentinel(host) else self._server_config(host)
        return [f"port {port_of(host)}", *common, *own]

    def _group_config(self) -> list[str]:
        members = " ".join(f"{address_of(host)}:{SERVER_PORT}" for host in self.hosts)
        witnesses = [f"group-witness {address_of(host)}:{SERVER_PORT}" for host in self.sentinels]
        return [f"group-name {MASTER_NAME}", f"group-members {members}", *witnesses]

    def _sentinel_config(self, host: str) -> list[str]:
        return [
            f"sentinel monitor {MASTER_NAME} {address_of('a0')} {SERVER_PORT} {QUORUM}",
            f"sentinel down-after-milliseconds {MASTER_NAME} {1000 * self.timeout_seconds}",
            f"sentinel failover-timeout {MASTER_NAME} {2000 * self.timeout_seconds}",
            *([f"sentinel announce-ip {address_of(host)}"] if self.proxy else []),
        ]

    def _server_config(self, host: str) -> list[str]:
        # Both sides keep their roles on SIGTERM, as the verdicts assume, unless a directive asks for a handover.
        lines = ["shutdown-on-sigterm default", *self.persistence.value, *self.directives, "repl-diskless-sync-delay 0"]
        if self.replication is Replication.SYNC:
            lines += ["replication-mode sync", f"min-sync-replicas {self.min_sync_replicas}"]
        elif self.replication is Replication.ASYNC and host not in self.mixed_hosts:
            lines += ["replication-mode async"]
        if self.is_cluster:
            lines += ["cluster-enabled yes", f"cluster-node-timeout {1000 * self.timeout_seconds}"]
            # Each host stays in its shard.
            lines += [f"cluster-migration-barrier {len(self.servers)}"]
        elif host != "a0" and host not in self.clones and not self.is_group:
            lines += [f"replicaof {address_of('a0')} {SERVER_PORT}"]
        if self.proxy:
            lines += [f"{'cluster' if self.is_cluster else 'replica'}-announce-ip {address_of(host)}"]
        return lines

    def describe(self, mixed_program: str) -> str:
        parts = [
            f"{'Sentinel group' if self.kind == 'sentinel' else self.kind} of {' '.join(self.hosts)}",
            f"timeout {self.timeout_seconds} s",
            self.persistence.value[-1],
            *self.directives,
            *(["replication-mode async"] if self.replication is Replication.ASYNC else []),
            *([f"min-sync-replicas {self.min_sync_replicas}"] if self.min_sync_replicas else []),
            *(["servers start with their first configuration"] if self.resets_config else []),
            *(["Sentinels start with their first configuration"] if self.resets_sentinel_config else []),
            *(["shard a has never had a key"] if self.is_unused else []),
            *(["subscribers"] if self.has_audience else []),
            *([f"a proxy {self.proxy.value}"] if self.proxy else []),
            *([f"{mixed_program} on {' '.join(self.mixed_hosts)}"] if self.mixed_hosts else []),
        ]
        return "; ".join(parts)


def is_sentinel(host: str) -> bool:
    return host.partition("@")[0] in SENTINELS


def machine_of(host: str) -> str:
    """Returns the name of the host's network namespace."""
    return host.rpartition("@")[2]


def _number_of(host: str) -> int:
    machine = machine_of(host)
    return 10 * (1 + "abcsxm".index(machine[0])) + int(machine[1:])


def address_of(host: str) -> str:
    """Returns 10.0.1.10 for a0, 10.0.1.21 for b1, and 10.0.1.42 for s2."""
    return f"10.0.1.{_number_of(host)}"


def alias_of(host: str) -> str:
    """Returns the source address that a proxy gives the connections of the host, if it changes addresses."""
    return f"10.0.2.{_number_of(host)}"


def port_of(host: str) -> int:
    """On a shared machine, each shard has its own port."""
    if is_sentinel(host):
        return SENTINEL_PORT
    return SERVER_PORT if machine_of(host) == host else SERVER_PORT + "abc".index(host[0])
