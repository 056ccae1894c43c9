"""Compares the memory and CPU time of time series in Balas and in Redis 8.10 or later with RedisTimeSeries.

It needs `pip install redis`.
"""

import argparse
import csv
import random
import socket
import statistics
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from datetime import UTC, datetime
from itertools import chain, islice
from pathlib import Path

import redis
from harness.server import Server

Command = Sequence[object]
Series = list[tuple[int, str]]
START = 1_700_000_000_000


class MeasuredServer:
    def __init__(self, cleanup: ExitStack, program: Path, *directives: str) -> None:
        port = Server.temporary(cleanup, program.absolute(), ['save ""', "enable-debug-command yes", *directives]).port
        self.client = redis.Redis("127.0.0.1", port, protocol=2, socket_timeout=None)
        self.client.ping()
        self.socket = cleanup.enter_context(socket.create_connection(("127.0.0.1", port)))

    def number(self, *fields: str) -> float:
        info = self.client.execute_command("INFO")  # type: ignore[no-untyped-call,unused-ignore]
        return sum(float(info[field]) for field in fields)

    def run(self, pipelines: list[bytes]) -> float:
        """Returns the CPU time in microseconds."""
        before = self.number("used_cpu_user", "used_cpu_sys")
        for pipeline in pipelines:
            self.socket.sendall(pipeline)
            replies = bytearray()
            while not replies.endswith(b"+PONG\r\n"):
                replies += self.socket.recv(1 << 20)
            assert b"-ERR" not in replies, replies[:200]
        return (self.number("used_cpu_user", "used_cpu_sys") - before) * 1e6

    def flush(self) -> float:
        """Returns the memory of the keys."""
        before = self.number("used_memory")
        self.run(encoded([["FLUSHALL", "SYNC"]]))
        time.sleep(0.3)
        return before - self.number("used_memory")


def encoded(commands: Sequence[Command], depth: int = 100) -> list[bytes]:
    def one(command: Command) -> str:
        return f"*{len(command)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in map(str, command))

    parts = (commands[at : at + depth] for at in range(0, len(commands), depth))
    return ["".join(map(one, [*part, ["PING"]])).encode() for part in parts]


def read_series(path: Path) -> Series:
    """Reads rows of a date and a value, after a header."""
    with path.open(newline="") as file:
        rows = [row for row in islice(csv.reader(file), 1, None) if row]
    return sorted(
        {int(datetime.fromisoformat(row[0]).replace(tzinfo=UTC).timestamp() * 1000): row[1] for row in rows}.items()
    )


def adds(all_series: list[Series]) -> list[Command]:
    """Returns the samples round-robin, as a collector sends them."""
    rows = sorted((at, key, *sample) for key, series in enumerate(all_series) for at, sample in enumerate(series))
    return [["TS.ADD", f"metric:{key}", stamp, value] for _, key, stamp, value in rows]


def small_series(count: int) -> list[Command]:
    labels = (
        ["LABELS", "host", f"host{key // 100}", "metric", f"m{key % 100}", "zone", key % 3] for key in range(count)
    )
    creations: list[Command] = [["TS.CREATE", f"metric:{key}", *own] for key, own in enumerate(labels)]
    return creations + adds(
        [[(START + at * 10_000, f"{key * at % 997 / 10}") for at in range(10)] for key in range(count)]
    )


def memory_rows(servers: list[MeasuredServer], datasets: dict[str, list[Command]]) -> Iterator[str]:
    for name, commands in datasets.items():
        pipelines, samples, sizes = encoded(commands), sum(command[0] == "TS.ADD" for command in commands), []
        for server, reloads in [(servers[0], False), (servers[0], True), (servers[1], False)]:
            server.run(pipelines + encoded([["DEBUG", "RELOAD"]] * reloads))
            sizes.append(server.flush() / samples)
        yield f"| {name} | {sizes[0]:.2f} | {sizes[1]:.2f} | {sizes[2]:.2f} | {sizes[0] / sizes[2]:.2f} |"


def operations(real: list[Series]) -> dict[str, tuple[list[Command], list[Command]]]:
    """Returns the preparation and the measured commands of each operation."""
    rng, loaded = random.Random(1), adds(real)
    creations: list[Command] = [["TS.CREATE", f"metric:{key}"] for key in range(len(real))]
    keys = [rng.randrange(len(real)) for _ in range(20_000)]
    batches = (loaded[at : at + 20] for at in range(0, len(loaded), 20))
    late = ((key, rng.choice(real[key])) for key in keys)
    short, hosts = small_series(20_000), [f"host=host{key * 4}" for key in keys[:3000]]
    appends = [(f"metric:{at % 20_000}", START + (10 + at // 20_000) * 10_000, at % 997 / 10) for at in range(400_000)]
    labeled: list[Command] = [["TS.CREATE", f"metric:{key}", "LABELS", "set", key // 4] for key in range(len(real))]

    def times(key: int, count: int) -> tuple[int, int]:
        first = rng.randrange(max(len(real[key]) - count, 1))
        return real[key][first][0], real[key][first : first + count][-1][0]

    def grouped(*options: object) -> list[Command]:
        group = ["GROUPBY", "set", "REDUCE", "avg"]
        return [["TS.MRANGE", *times(key, 1000), *options, "FILTER", f"set={key // 4}", *group] for key in keys[:500]]

    return {
        "TS.ADD": (creations, loaded),
        "TS.MADD of 20": (creations, [["TS.MADD", *(word for add in batch for word in add[1:])] for batch in batches]),
        "TS.MADD of 200, short series": (
            short,
            [["TS.MADD", *chain(*appends[at : at + 200])] for at in range(0, len(appends), 200)],
        ),
        "late TS.ADD": (
            loaded,
            [["TS.ADD", f"metric:{key}", at + 1000, value, "ON_DUPLICATE", "LAST"] for key, (at, value) in late],
        ),
        "TS.RANGE, daily averages": (
            loaded,
            [["TS.RANGE", f"metric:{key}", "-", "+", "AGGREGATION", "avg", 86_400_000] for key in keys[:3000]],
        ),
        "TS.RANGE, hourly maximums": (
            loaded,
            [["TS.RANGE", f"metric:{key}", "-", "+", "AGGREGATION", "max", 3_600_000] for key in keys[:3000]],
        ),
        "TS.REVRANGE, last 5": (loaded, [["TS.REVRANGE", f"metric:{key}", "-", "+", "COUNT", 5] for key in keys * 3]),
        "TS.MGET of 100": (short, [["TS.MGET", "FILTER", host] for host in hosts]),
        "TS.MRANGE, grouped": (labeled + loaded, grouped()),
        "TS.MRANGE, grouped hourly sums": (labeled + loaded, grouped("AGGREGATION", "sum", 3_600_000)),
        "TS.MRANGE, 100 short series grouped": (
            short,
            [["TS.MRANGE", "-", "+", "FILTER", host, "GROUPBY", "zone", "REDUCE", "max"] for host in hosts],
        ),
        "TS.MRANGE of 100, EXCLUDEEMPTY": (
            short,
            [["TS.MRANGE", "-", "+", "FILTER_BY_VALUE", 0, 1, "EXCLUDEEMPTY", "FILTER", host] for host in hosts],
        ),
        "TS.NRANGE of 2": (
            loaded,
            [["TS.NRANGE", 2, f"metric:{key}", f"metric:{max(key - 1, 0)}", *times(key, 100)] for key in keys[:3000]],
        ),
        "TS.READ of 10": (loaded, [["TS.READ", f"metric:{key}", times(key, 10)[0], "MAX_COUNT", 10] for key in keys]),
        "TS.QUERYLABELS of 100": (short, [["TS.QUERYLABELS", "VALUES", "metric", "FILTER", host] for host in hosts]),
        "TS.QUERYLABELS of 20,000": (short, [["TS.QUERYLABELS", "LABELS"]] * 20),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("balas", type=Path)
    parser.add_argument("redis", type=Path)
    parser.add_argument("module", type=Path, help="the library of RedisTimeSeries")
    parser.add_argument("data", type=Path, help="a folder with folders of CSV files, such as `data` in numenta/NAB")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    groups = {
        folder.name: [*map(read_series, sorted(folder.glob("*.csv")))] for folder in sorted(options.data.glob("real*"))
    }
    real, rng = [series for group in groups.values() for series in group], random.Random(1)
    datasets = {name: adds(group) for name, group in groups.items()} | {"all real series": adds(real)}
    datasets["100,000 series of 10 samples"] = small_series(100_000)
    datasets["random doubles"] = adds(
        [[(START + at * 1000, repr(rng.random())) for at in range(20_000)] for _ in range(10)]
    )
    with ExitStack() as cleanup:
        module = f'loadmodule "{options.module.absolute()}"'
        servers = [MeasuredServer(cleanup, options.balas), MeasuredServer(cleanup, options.redis, module)]
        print("| bytes per sample | Balas | reloaded | Redis | ratio |\n|---|---|---|---|---|")
        print(*memory_rows(servers, datasets), sep="\n")
        print("\n| CPU µs per command | Balas | Redis | ratio |\n|---|---|---|---|")
        for name, (preparation, commands) in operations(real).items():
            before, measured = encoded(preparation), encoded(commands)
            times: list[list[float]] = [[], []]
            for server, own in [*zip(servers, times, strict=True)] * options.rounds:
                server.run(encoded([["FLUSHALL", "SYNC"]]) + before)
                own.append(server.run(measured) / len(commands))
            ours, theirs = map(statistics.median, times)
            print(f"| {name} | {ours:.2f} | {theirs:.2f} | {ours / theirs:.2f} |", flush=True)


if __name__ == "__main__":
    main()
