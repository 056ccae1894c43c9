"""Compares GROUPBY with COUNT and SUM in Balas and in SQLite in memory. It needs `pip install redis`.

It groups a million hashes by a sortable tag, into 10 and into 10,000 groups. SQLite's table has no index. It prints CPU
times and the growth in peak resident memory. The results must be equal.
"""

import argparse
import random
import sqlite3
import statistics
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import redis
from harness.server import UnixServer

CREATE = "FT.CREATE idx SCHEMA color TAG SORTABLE shop TAG SORTABLE price NUMERIC SORTABLE"
AGGREGATE = "FT.AGGREGATE idx * GROUPBY 1 @{0} REDUCE COUNT 0 REDUCE SUM 1 @price"
SELECT = "SELECT {0}, count(*), sum(price) FROM docs GROUP BY {0}"


def cpu_ms(client: Any) -> float:
    info = client.info("cpu")
    return float(info["used_cpu_user"] + info["used_cpu_sys"]) * 1000


def peak_kb(process: Path) -> int:
    return int((process / "status").read_text().split("VmHWM:")[1].split()[0])


def fill(client: Any, database: sqlite3.Connection, documents: int) -> None:
    client.execute_command(CREATE)
    database.execute("CREATE TABLE docs (color TEXT, shop TEXT, price REAL)")
    rng, pipeline = random.Random(1), client.pipeline(transaction=False)
    for number in range(documents):
        color, shop, price = f"color{rng.randrange(10)}", f"shop{rng.randrange(10_000)}", rng.randrange(4000) / 4
        database.execute("INSERT INTO docs VALUES (?, ?, ?)", (color, shop, price))
        pipeline.execute_command("HSET", f"doc:{number}", "color", color, "shop", shop, "price", price)
        if len(pipeline) == 1000 or number == documents - 1:
            pipeline.execute()
    # Waits until the server is idle.
    before = -1000.0
    while (now := cpu_ms(client)) - before > 25:
        before = now
        time.sleep(0.5)


def measure(client: Any, process: Path, database: sqlite3.Connection, field: str, rounds: int) -> None:
    (process / "clear_refs").write_text("5")
    before_kb, balas, sqlite = peak_kb(process), [], []
    for _ in range(rounds):
        start = cpu_ms(client)
        _, *rows = client.execute_command(AGGREGATE.format(field))
        balas.append(cpu_ms(client) - start)
        start = time.process_time()
        expected = database.execute(SELECT.format(field)).fetchall()
        sqlite.append((time.process_time() - start) * 1000)
        assert {(row[1].decode(), int(row[3]), float(row[5])) for row in rows} == set(expected)
    ours, theirs = statistics.median(balas), statistics.median(sqlite)
    print(f"| {len(rows)} | {ours:.0f} | {theirs:.0f} | {ours / theirs:.2f} | {peak_kb(process) - before_kb} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("balas", type=Path, help="the binary")
    parser.add_argument("--documents", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    with ExitStack() as stack:
        server = UnixServer(stack, args.balas.resolve(), "--search-timeout", "0")
        server.socket.close()
        client = redis.Redis(unix_socket_path=str(server.path), protocol=2, socket_timeout=None)
        database = sqlite3.connect(":memory:")
        database.execute("PRAGMA temp_store = MEMORY")
        fill(client, database, args.documents)
        print(f"{args.documents} documents, SQLite {sqlite3.sqlite_version}\n")
        print("| groups | Balas, CPU ms | SQLite, CPU ms | ratio | Balas, more resident KB |\n|---|---|---|---|---|")
        for field in "color", "shop":
            measure(client, Path(f"/proc/{server.process.pid}"), database, field, args.rounds)


if __name__ == "__main__":
    main()
