"""The application of tests/compare/maintenance and tests/compare/failovers, as in maintenance.js."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisClusterException, RedisError

from sentinels import MASTER_NAME, NODES, connect_to_master

KEYS = [f"{{{tag}}}redis-py" for tag in ("a" if MASTER_NAME else "bfcgad")]
PAUSE_SECONDS = 0.02
STOP = Path("stop")
errors: list[str] = []
stalls = [0.0]


def connect() -> Any:
    """Each thread has its own client. A shared one can close other threads' connections when it refreshes its slots."""
    return connect_to_master() if MASTER_NAME else RedisCluster(startup_nodes=[ClusterNode(*node) for node in NODES])


def retry(client: Any, *command: str) -> Any:
    while True:
        try:
            return client.execute_command(*command)
        except (RedisError, RedisClusterException) as error:
            errors.append(f"{command[0]}: {type(error).__name__}: {error}")
            time.sleep(PAUSE_SECONDS)


def produce(client: Any, key: str) -> int:
    """Returns how many acknowledged numbers are lost."""
    count = 0
    while not STOP.exists():
        began = time.monotonic()
        retry(client, "SADD", f"{key}:numbers", str(count))
        count += 1
        retry(client, "RPUSH", f"{key}:jobs", str(began))
        stalls.append(time.monotonic() - began)
        time.sleep(PAUSE_SECONDS)
    retry(client, "RPUSH", f"{key}:jobs", "end")
    return count - int(retry(client, "SCARD", f"{key}:numbers"))


def work(client: Any, key: str) -> None:
    while True:
        popped = retry(client, "BLPOP", f"{key}:jobs", "2")
        if popped and popped[1] != b"end":
            stalls.append(time.monotonic() - float(popped[1]))
        elif STOP.exists():
            return


with ThreadPoolExecutor(2 * len(KEYS)) as pool:
    workers, producers = (pool.map(task, [connect() for _ in KEYS], KEYS) for task in (work, produce))
    Path("ready").touch()
    lost = sum(producers)
    list(workers)
Path("report").write_text(json.dumps({"errors": errors, "lost": lost, "stall": max(stalls)}))
