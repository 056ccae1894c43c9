"""Keeps the masters at `maxmemory` with keys that the clients do not use, and that are evicted before theirs."""

import hashlib
import itertools
from collections.abc import Iterator
from contextlib import closing

from faults.client import TIMEOUT_SECONDS, Client, ask, fields
from harness.connection import Command
from harness.waiting import require
from migrate.data import tags_in

LIMIT_BYTES = 32 << 20
DIRECTIVES = (f"maxmemory {LIMIT_BYTES}", "maxmemory-policy volatile-ttl", "maxmemory-samples 64")
VALUE_BYTES = 8000
# Much less than that of the clients' keys, except for those that expire at once.
TTL_SECONDS = 86_400
KEYS_PER_ROUND = 100
# For the buffers of clients.
TOLERATED_BYTES = 1 << 20


def _evicted_keys(host: str) -> str:
    return fields(host, "INFO", "stats")["evicted_keys"]


def _value(key: str) -> str:
    """Only half of it compresses, so that a full cache with `value-compression` still fits on the test's disk."""
    return hashlib.shake_128(key.encode()).hexdigest(VALUE_BYTES // 4).ljust(VALUE_BYTES, "c")


def fill(host: str, ranges: list[tuple[int, int]], numbers: Iterator[int]) -> None:
    """Writes to some slots of each range, in proportion to its length, until the master evicts."""
    tags = [tag for first, last in ranges for tag in itertools.islice(tags_in(first, last), (last - first) // 200)]
    before, next_tags = _evicted_keys(host), itertools.cycle(tags)
    with closing(Client(host, TIMEOUT_SECONDS)) as client:
        while tags and _evicted_keys(host) == before:
            keys = [f"cached:{{{next(next_tags)}}}{next(numbers)}" for _ in range(KEYS_PER_ROUND)]
            commands: list[Command] = [["SET", key, _value(key), "EX", TTL_SECONDS] for key in keys]
            client.ask_all(commands)


def require_limit(master: str) -> None:
    memory = fields(master, "INFO", "memory")
    used = int(memory["used_memory"]) - int(memory["mem_not_counted_for_evict"])
    require(used < LIMIT_BYTES + TOLERATED_BYTES, f"{master} uses {used} bytes")


def require_same_keys(hosts: list[str]) -> None:
    keys = {host: frozenset(ask(host, "KEYS", "cached:*")) for host in hosts}
    require(len(set(keys.values())) <= 1, ", ".join(f"{host} caches {len(each)} keys" for host, each in keys.items()))
