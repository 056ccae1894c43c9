"""The configuration of the server in a scenario."""

import os
from dataclasses import dataclass
from random import Random

from data import Data, Expiry
from tables import Tables

ALLKEYS_POLICIES = ["allkeys-lru", "allkeys-lfu", "allkeys-random"]
VOLATILE_POLICIES = ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"]
NO_SAVES, USUAL_SAVES, FREQUENT_SAVES = '""', "3600 1 300 100 60 10000", "1 1"


def _draw_directives(rng: Random, data: Data, tables: Tables) -> tuple[str, ...]:
    """Each name has a generator of its own, so that a new directive changes no other one of a seed."""
    salt, lines = rng.random(), []
    for name, values in tables.directives.items():
        own = Random(f"{salt} {name}")
        if own.random() < (0.4 if name.startswith(data.type.directives) else 0.03):
            lines.append(f"{name} {own.choice(values)}")
    return tuple(lines)


@dataclass(frozen=True)
class MemoryLimit:
    """`maxmemory` is what a server needs for the data, plus the same room on each server.

    So all servers begin with the same keys and are equally full, however well they pack the data.
    """

    policy: str
    room_share: float = 0

    @staticmethod
    def draw(rng: Random, data: Data) -> "MemoryLimit":
        evicting = ALLKEYS_POLICIES + (VOLATILE_POLICIES if data.expiry is Expiry.KEYS else [])
        if rng.random() < 0.3:
            return MemoryLimit(rng.choice(["noeviction", "noeviction", rng.choice(VOLATILE_POLICIES)]), 0.3)
        # Without room, the first write would evict most of the data, on any server.
        is_full = not data.layout.has_few_keys and rng.random() < 0.8
        return MemoryLimit(rng.choice(evicting), 0 if is_full else 0.3)

    def __str__(self) -> str:
        room = f"room for {self.room_share:.0%} more" if self.room_share else "full"
        return f"maxmemory with {self.policy}, {room}"

    def room_bytes(self, data: Data) -> int:
        return int(self.room_share * data.estimated_memory_bytes)


@dataclass(frozen=True)
class Settings:
    limit: MemoryLimit | None = None
    appendfsync: str | None = None
    io_threads: str = "1"
    is_cluster: bool = False
    has_replica: bool = False
    save: str = NO_SAVES
    backlog: str = "1mb"
    # From the table of directives.
    others: tuple[str, ...] = ()
    # With any, the server has a single core, and shares it with so many busy processes.
    competitors: int = 0
    has_compression: bool = False

    @staticmethod
    def draw(rng: Random, data: Data, tables: Tables) -> "Settings":
        is_cluster = rng.random() < 0.2
        return Settings(
            limit=MemoryLimit.draw(rng, data) if rng.random() < 0.7 else None,
            appendfsync=rng.choice(["everysec", "everysec", "always", "no"]) if rng.random() < 0.3 else None,
            io_threads=rng.choice(["1", "1", "1", "2", "4", "8", "auto"]),
            is_cluster=is_cluster,
            has_replica=not is_cluster and rng.random() < 0.15,
            save=rng.choices([NO_SAVES, USUAL_SAVES, FREQUENT_SAVES], [4, 2, 1])[0],
            backlog=rng.choice(["64kb", "1mb", "10mb", "64mb"]),
            others=_draw_directives(rng, data, tables),
            competitors=rng.choice([1, 2, 3]) if rng.random() < 0.15 else 0,
        )

    @property
    def saves_often(self) -> bool:
        return self.save == FREQUENT_SAVES

    def _plain_directives(self) -> list[str]:
        return [f"save {self.save}", f"repl-backlog-size {self.backlog}", *self.others]

    def __str__(self) -> str:
        aof = f"AOF with appendfsync {self.appendfsync}" if self.appendfsync else "no AOF"
        mode = "cluster mode" if self.is_cluster else "with a replica" if self.has_replica else "standalone"
        parts = [str(self.limit or "no maxmemory"), aof, f"io-threads {self.io_threads}", mode]
        if self.competitors:
            parts.append(f"one core, shared with {self.competitors} busy processes")
        if self.has_compression:
            parts.append("value-compression in Balas")
        return "; ".join(parts + self._plain_directives())

    def directives(self, is_balas: bool) -> list[str]:
        """Returns the configuration for the start. `maxmemory` and `appendfsync` are set when the data is there."""
        lines = [f"io-threads {self.io_threads if is_balas else self._stock_io_threads()}", *self._plain_directives()]
        if self.limit:
            lines.append(f"maxmemory-policy {self.limit.policy}")
        if self.appendfsync:
            lines += ["appendonly yes", "appendfsync no"]
        if self.is_cluster:
            lines.append("cluster-enabled yes")
        if self.has_compression and is_balas:
            lines.append("value-compression yes")
        return lines

    def _stock_io_threads(self) -> int:
        """The threads of a stock server spin, so it gets no more than the cores that the clients leave."""
        most = 1 if self.competitors else max(1, len(os.sched_getaffinity(0)) - 1)
        return min(most, 4 if self.io_threads == "auto" else int(self.io_threads))
