"""Measures how long tests wait for their nodes, with packages/python and with Redis. It needs `pip install redis`."""

import argparse
import os
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import balas
import redis

KEYS = 1000
RESETS = 10
# The settings of `balas cluster control`.
SETTINGS = ["--bind", "127.0.0.1", "--appendonly", "yes", "--appendfsync", "no", "--save", ""]
CLUSTER = ["--cluster-enabled", "yes", "--cluster-node-timeout", "5000", "--repl-diskless-sync-delay", "0"]
CLUSTER += ["--cluster-ping-interval", "250"]

Times = dict[str, list[float]]


@contextmanager
def timed(times: Times, row: str) -> Iterator[None]:
    start = time.perf_counter()
    yield
    times.setdefault(row, []).append((time.perf_counter() - start) * 1000)


def wait_until(condition: Callable[[], object]) -> None:
    end = time.monotonic() + 60
    while not condition():
        if time.monotonic() > end:
            raise TimeoutError("Redis is not ready")
        time.sleep(0.001)


def measure_resets(times: Times, port: int, reset: Callable[[], None]) -> None:
    client: Any = redis.RedisCluster("127.0.0.1", port)
    with client:
        for _ in range(RESETS):
            client.mset_nonatomic({f"key:{number}": number for number in range(KEYS)})
            with timed(times, f"emptying a cluster with {KEYS} keys"):
                reset()
            assert client.dbsize(target_nodes="primaries") == 0


def measure_balas(times: Times) -> list[int]:
    """Returns six ports that are free again."""
    with timed(times, "starting a server"):
        server = balas.Server()
    server.stop()
    with timed(times, "starting a cluster of six"):
        cluster = balas.Cluster()
    with cluster:
        measure_resets(times, cluster.port, cluster.reset)
        cluster.nodes[0].kill()
        with timed(times, "resetting it after a kill"):
            cluster.reset()
    with timed(times, "starting a Sentinel group"):
        group = balas.SentinelGroup()
    group.stop()
    return [node.port for node in cluster.nodes]


def start_redis(stack: ExitStack, programs: Path, ports: list[int], options: list[str]) -> list[Any]:
    def is_listening(port: int) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    for port in ports:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        command = [str(programs / "redis-server"), "--port", str(port), "--dir", folder, *SETTINGS, *options]
        stack.callback(stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL)).kill)
    wait_until(lambda: all(map(is_listening, ports)))
    clients = [redis.Redis("127.0.0.1", port) for port in ports]
    wait_until(lambda: all(client.ping() for client in clients))
    return clients


def measure_redis(times: Times, programs: Path, ports: list[int]) -> None:
    def is_ready(client: Any) -> bool:
        link = client.info("replication").get("master_link_status")
        return bool(link != "down" and client.cluster("INFO")["cluster_state"] == "ok")

    def flush() -> None:
        for master in clients[:3]:
            master.flushall()

    with ExitStack() as stack, timed(times, "starting a server"):
        start_redis(stack, programs, ports[:1], [])
    with ExitStack() as stack:
        with timed(times, "starting a cluster of six"):
            clients = start_redis(stack, programs, ports, CLUSTER)
            create = [str(programs / "redis-cli"), "--cluster", "create", *(f"127.0.0.1:{port}" for port in ports)]
            subprocess.run([*create, "--cluster-replicas", "1", "--cluster-yes"], check=True, capture_output=True)
            wait_until(lambda: all(map(is_ready, clients)))
        measure_resets(times, ports[0], flush)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("balas", type=Path, help="the binary")
    parser.add_argument("redis", type=Path, help="the directory with redis-server and redis-cli")
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    os.environ["BALAS_BINARY"] = str(args.balas.resolve())
    ours: Times = {}
    theirs: Times = {}
    for _ in range(args.rounds):
        measure_redis(theirs, args.redis, measure_balas(ours))
    print("| median, ms | Balas | Redis |\n|---|---|---|")
    for row in ours:
        cells = (f"{statistics.median(times[row]):.1f}" if row in times else "" for times in (ours, theirs))
        print(f"| {row} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
