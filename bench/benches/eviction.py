"""Measures the CPU time of a SET that evicts a key, where victims are easy to find and where they are not."""

import argparse
import statistics
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from traces import Cache

PIPELINE = 50
KEYS = 300_000
REQUESTS = 20_000


@dataclass
class Case:
    name: str
    databases: int = 1
    # Only so many keys have an expiry, and only these may be evicted.
    expiring: int = 0


CASES = [
    Case("one database"),
    Case("100 databases", databases=100),
    Case("one key in 10 has an expiry", expiring=KEYS // 10),
    Case("one key in 100 has an expiry", expiring=KEYS // 100),
]


def write(cache: Cache, case: Case, keys: range) -> None:
    for first in keys[::PIPELINE]:
        expiry = b" EX 3600" if case.expiring and first >= KEYS - case.expiring else b""
        commands = [b"SELECT %d\r\n" % (first // PIPELINE % case.databases)]
        commands += [b"SET key:%012d %b%b\r\n" % (key, b"x" * 100, expiry) for key in range(first, first + PIPELINE)]
        cache.send(b"".join(commands))
        if b"-" in (replies := cache.replies(len(commands))):
            raise RuntimeError(f"{cache.program}: {replies.partition(b'-')[2].splitlines()[0].decode()}")


def filled(stack: ExitStack, program: str, case: Case) -> Cache:
    policy = "volatile-lru" if case.expiring else "allkeys-lru"
    cache = Cache(stack, program, policy, "0", 0, databases=max(16, case.databases))
    write(cache, case, range(KEYS))
    used = cache.ask(b"""EVAL "return tonumber(redis.call('INFO', 'memory'):match('used_memory:(%d+)'))" 0""")
    cache.ask(b"CONFIG SET maxmemory %d" % int(used[1:]))
    write(cache, case, range(KEYS, KEYS + REQUESTS))
    return cache


def cpu_nanos(cache: Cache) -> int:
    return sum(int(file.read_text().split()[0]) for file in Path(f"/proc/{cache.pid}").glob("task/*/schedstat"))


def micros_per_write(cache: Cache, case: Case, first: int) -> float:
    before = cpu_nanos(cache)
    write(cache, case, range(first, first + REQUESTS))
    return (cpu_nanos(cache) - before) / 1000 / REQUESTS


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("balas", help="the program")
    parser.add_argument("others", nargs="+", help="the programs to compare it with")
    parser.add_argument("--rounds", type=int, default=5, help="whose medians are shown")
    args = parser.parse_args()
    programs = [args.balas, *args.others]
    print(f"| µs | {' | '.join(programs)} | first / best other |\n" + "|---" * (len(programs) + 2) + "|")
    for case in CASES:
        with ExitStack() as stack:
            caches = [filled(stack, program, case) for program in programs]
            firsts = (KEYS + REQUESTS * (1 + turn) for turn in range(args.rounds))
            rounds = [[micros_per_write(cache, case, first) for cache in caches] for first in firsts]
        medians = [statistics.median(times) for times in zip(*rounds, strict=True)]
        print(f"| {case.name} |", *(f"{cell:.2f} |" for cell in [*medians, medians[0] / min(medians[1:])]), flush=True)


if __name__ == "__main__":
    main()
