"""Measures how long `balas backup` and `balas restore` take for a local cluster of six nodes.

The values are random. The backup goes to a directory, and the restore into the emptied cluster. The tool and all nodes
share the cores.
"""

import argparse
import os
import statistics
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import balas
import redis
from fixtures import Times, timed

# The keys of a batch have one hash tag.
BATCH = 100


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("balas", type=Path, help="the binary")
    parser.add_argument("--keys", type=int, default=2_000_000, help="with values of 32 bytes")
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    program = os.environ["BALAS_BINARY"] = str(args.balas.resolve())
    times: Times = {}
    with balas.Cluster() as cluster, tempfile.TemporaryDirectory() as folder:
        address = f"{cluster.host}:{cluster.port}"
        client: Any = redis.RedisCluster(cluster.host, cluster.port)
        for tag in range(args.keys // BATCH):
            client.mset({f"key:{{{tag:07}}}{number:03}": os.urandom(32) for number in range(BATCH)})
        keys = client.dbsize(target_nodes="primaries")
        for turn in range(args.rounds):
            with timed(times, "backup"):
                subprocess.check_output([program, "backup", address, f"{folder}/{turn}"])
            client.flushall()
            with timed(times, "restore"):
                subprocess.check_output([program, "restore", f"{folder}/{turn}", address])
            assert client.dbsize(target_nodes="primaries") == keys
    print(f"| {keys} keys, ms | median | min | max |\n|---|---|---|---|")
    for row, runs in times.items():
        print(f"| {row} | {statistics.median(runs):.0f} | {min(runs):.0f} | {max(runs):.0f} |")


if __name__ == "__main__":
    main()
