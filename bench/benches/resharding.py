"""Adds a shard to a cluster with indexed texts, while a client looks up tags. It needs `pip install redis`.

The shard receives 100,000 texts, and the client sends 50 lookups per second.
It exits with 1 if a lookup fails, or if more than 1 % take 50 ms or longer.
"""

import argparse
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import redis

INTERVAL_SECONDS = 0.02
LIMIT_MS = 50


def wait_until(condition: Callable[[], object]) -> None:
    end = time.monotonic() + 60
    while time.monotonic() < end:
        with suppress(redis.ConnectionError):
            if condition():
                return
        time.sleep(0.05)
    raise TimeoutError("the node is not ready")


def start_node(stack: ExitStack, balas: Path) -> tuple[Any, str]:
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        port, bus_port = first.getsockname()[1], second.getsockname()[1]
    options = f"--bind 127.0.0.1 --port {port} --cluster-port {bus_port} --cluster-enabled yes".split()
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    process = subprocess.Popen([balas, "server", *options, "--save", ""], cwd=folder, stdout=subprocess.DEVNULL)
    stack.callback(stack.enter_context(process).kill)
    client = redis.Redis("127.0.0.1", port, protocol=2, socket_timeout=None)
    wait_until(client.ping)
    return client, f"127.0.0.1:{port}"


def fill(client: Any, documents: int, length: int) -> None:
    rng, pipeline = random.Random(1), client.pipeline(transaction=False)
    words = ["".join(rng.choices("etaoinshrdlucmfwypvbgk", k=rng.randint(4, 10))) for _ in range(50_000)]
    stream = rng.choices(words, [1 / (rank + 10) for rank in range(len(words))], k=1_000_000)
    client.execute_command("FT.CREATE pages SCHEMA body TEXT id TAG")
    for number in range(documents):
        start = rng.randrange(len(stream) - length)
        pipeline.execute_command("HSET", number, "body", " ".join(stream[start : start + length]), "id", number)
        if len(pipeline) == 500 or number == documents - 1:
            pipeline.execute()


def look_up(client: Any, documents: int, tool: subprocess.Popen[bytes]) -> tuple[list[float], int]:
    """Returns the times in ms and the number of failures, until a second after the end of the tool.

    A time begins when its lookup is due, so a stall counts for each lookup that it delays.
    """
    rng, times, failures = random.Random(2), [], 0
    due = last_running = time.monotonic()
    while due < last_running + 1:
        time.sleep(max(0, due - time.monotonic()))
        number = rng.randrange(documents)
        try:
            reply = client.execute_command("FT.SEARCH", "pages", f"@id:{{{number}}}")
        except redis.ResponseError as error:
            reply = [error]
        times.append((time.monotonic() - due) * 1000)
        failures += reply[:2] != [1, b"%d" % number]
        due += INTERVAL_SECONDS
        if tool.returncode is None:
            last_running = time.monotonic()
            tool.poll()
    return sorted(times), failures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("balas", type=Path, help="the binary")
    parser.add_argument("--texts", type=int, default=100_000, help="of each of the two shards at the end")
    parser.add_argument("--words", type=int, default=60, help="of each text")
    args = parser.parse_args()
    balas = args.balas.resolve()
    with ExitStack() as stack:
        (old, old_address), (new, new_address) = start_node(stack, balas), start_node(stack, balas)
        old.execute_command("CLUSTER ADDSLOTSRANGE", 0, 16383)
        wait_until(lambda: old.cluster("INFO")["cluster_state"] == "ok")
        fill(old, 2 * args.texts, args.words)
        command = [balas, "cluster", "add-node", new_address, old_address, "--yes"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as tool:
            times, failures = look_up(old, 2 * args.texts, tool)
        median, high, longest = (times[int(share * (len(times) - 1))] for share in (0.5, 0.99, 1))
        print("| texts moved | lookups | failed | median, ms | 99 %, ms | longest, ms |\n|---|---|---|---|---|---|")
        print(f"| {new.dbsize()} | {len(times)} | {failures} | {median:.1f} | {high:.1f} | {longest:.1f} |")
    sys.exit(1 if tool.returncode or failures or high >= LIMIT_MS else 0)


if __name__ == "__main__":
    main()
