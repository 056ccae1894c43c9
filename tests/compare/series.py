"""Compares the replies of Balas and of Redis 8.10 or later with RedisTimeSeries to seeded TS commands.

Between rounds, each server restarts with the other's RDB file. Exits with 1 after a difference. The commands avoid
the bugs of Redis that docs/reference/time-series.md lists.
"""

import argparse
import math
import re
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from random import Random

from harness.server import Server
from missing import program
from sketches import Peer

UNORDERED = "min|max|sum|avg|count|range|std.p|std.s|var.p|var.s"
PLAIN = f"{UNORDERED}|first|last"
BUCKETS = "1|7|50|1000 ?BUCKETTIMESTAMP_-|BUCKETTIMESTAMP_+|BUCKETTIMESTAMP_~"
FILTER = "FILTER kind=a|kind=(a,b)|kind=b ?room=|room!=|room!=1|room=(1,2)|room!=(2,3)"
ANY = "K|K|kept|gaps|d0|d1"
LABELS = "?WITHLABELS|SELECTED_LABELS_room_none"
# In a template, `A|B` is a choice, `?A` is optional, `_` separates the words of one choice, and `-` within a
# word stands for `_`. `K` is a series without rules, `T` a new time, `P` a past one, and `V` a value. The series `gaps`
# has NaN, and `raw` has rules.
CREATIONS = [
    "TS.CREATE K ?ENCODING_UNCOMPRESSED ?CHUNK_SIZE_128 DUPLICATE_POLICY BLOCK|LAST|FIRST|MIN|MAX|SUM ?IGNORE_3_20"
    " LABELS kind a|b ?room_1|room_2",
    "TS.CREATE kept RETENTION 60|500 CHUNK_SIZE 48 LABELS kind a",
    f"TS.CREATERULE raw d0|d1|d2|d3 AGGREGATION {PLAIN}|countall 7|50 ?3",
    "TS.CREATERULE even twa AGGREGATION twa 7|50 ?3",
]
WRITES = [
    *["TS.MADD K T V K T V K T V kept T V raw T V even T V"] * 3,
    "TS.ADD K|kept|raw P V ?ON_DUPLICATE_LAST|ON_DUPLICATE_SUM|ON_DUPLICATE_MIN",
    "TS.ADD gaps T|T|P nan|V ON_DUPLICATE LAST|FIRST|MAX",
    "TS.INCRBY|TS.DECRBY K|raw V TIMESTAMP T|T|P",
]
RARE = [
    "TS.DEL K|raw P P",
    "TS.ALTER K ?DUPLICATE_POLICY_LAST ?LABELS_kind_b_room_3",
    "TS.DELETERULE raw d0|K",
    "TS.GET|TS.INFO text|none",
]
READS = [
    "TS.GET K|gaps|kept|twa ?LATEST",
    "TS.INFO K|kept|even|twa",
    "TS.RANGE|TS.REVRANGE d0|d1|d2|d3|twa -|P +|P ?LATEST COUNT 5",
    "TS.RANGE|TS.REVRANGE K|kept|gaps -|P +|P ?FILTER-BY-VALUE_0_50 ?FILTER-BY-TS_P_P_P COUNT 4",
    f"TS.RANGE|TS.REVRANGE K|kept|gaps P P ?FILTER-BY-VALUE_0_50 COUNT 6 ?ALIGN_-|ALIGN_+|ALIGN_5"
    f" AGGREGATION {UNORDERED}|countnan|countall {BUCKETS}",
    f"TS.RANGE K|kept|gaps P P ?FILTER-BY-VALUE_0_50 COUNT 6 ?ALIGN_-|ALIGN_5 AGGREGATION first|last {BUCKETS}",
    f"TS.RANGE K|kept|gaps - + ?FILTER-BY-VALUE_0_50 COUNT 6 AGGREGATION {PLAIN}|max,last,countnan {BUCKETS} EMPTY",
    f"TS.REVRANGE K|kept|gaps - + COUNT 6 AGGREGATION {UNORDERED}|countnan|countall {BUCKETS} EMPTY",
    "TS.RANGE|TS.REVRANGE K -|P +|P COUNT 6 ?ALIGN_5 AGGREGATION twa|twa,sum 1|7|50|1000 ?EMPTY|BUCKETTIMESTAMP_+",
    f"TS.MGET {LABELS} {FILTER}",
    f"TS.MRANGE|TS.MREVRANGE P P {LABELS} COUNT 2 ?AGGREGATION_avg_50 ?EXCLUDEEMPTY {FILTER}",
    f"TS.MRANGE|TS.MREVRANGE P P ?FILTER-BY-VALUE_0_50 COUNT 9 {FILTER} GROUPBY kind|room"
    f" REDUCE {UNORDERED}|countnan|countall",
    f"TS.NRANGE|TS.NREVRANGE 3 {ANY} {ANY} {ANY} -|P +|P ?LATEST ?FILTER-BY-VALUE_0_50 ?FILTER-BY-TS_P_P_P COUNT 6",
    f"TS.NRANGE|TS.NREVRANGE 2 K|kept|gaps K|kept|gaps P +|P ?FILTER-BY-VALUE_0_50 COUNT 6 ?ALIGN_-|ALIGN_5"
    f" AGGREGATION {PLAIN}|min,countnan {PLAIN}|countall|count,max {BUCKETS}",
    f"TS.NRANGE|TS.NREVRANGE 2 K K -|P + COUNT 6 AGGREGATION {PLAIN} {PLAIN}|count,max {BUCKETS} EMPTY",
    "TS.NRANGE|TS.NREVRANGE 2 K K -|P + COUNT 6 AGGREGATION twa twa,sum|avg 1|7|50|1000",
    f"TS.READ {ANY}|none|text -|+|$|P|P MAX-COUNT 1|5",
    "TS.QUERYLABELS LABELS|VALUES_kind|VALUES_room|VALUES_none",
    f"TS.QUERYLABELS LABELS|VALUES_kind|VALUES_room {FILTER}",
    f"TS.MRANGE|TS.MREVRANGE P + {LABELS} COUNT 3 AGGREGATION max 50 {FILTER} GROUPBY kind|room"
    " REDUCE min|max|sum|avg|count|range|var.s",
]


def commands(rng: Random, clock: list[int], templates: list[str], count: int) -> Iterator[str]:
    def later() -> int:
        clock[0] += rng.choice([1, 1, 2, 9])
        return clock[0]

    makers: dict[str, Callable[[], object]] = {
        "K": lambda: f"s{rng.randrange(3)}",
        "T": later,
        "P": lambda: max(clock[0] - rng.randrange(rng.choice([20, 300, clock[0]])), 10),
        "V": lambda: round(rng.uniform(-10, 100), rng.choice([0, 2, 2, 9])),
    }
    for _ in range(count):
        chosen = [word.lstrip("?") for word in rng.choice(templates).split() if word[0] != "?" or rng.random() < 0.4]
        line = " ".join(rng.choice(word.split("|")) for word in chosen)
        words = re.sub(r"(?<!ON)(?<!CHUNK)(?<!SELECTED)_(?!POLICY)", " ", line).split()
        words = [str(makers[word]()) if word in makers else re.sub(r"\b-\b", "_", word) for word in words]
        if "twa" in line and words[2:4] and all(map(str.isdigit, words[2:4])):
            words[2:4] = sorted(words[2:4], key=int)
        yield " ".join(words)


def agreed(ours: str, theirs: str) -> str | None:
    """Returns Redis' reply with `?` for what may differ: memory, chunks and last digits. None if anything else does."""

    def is_close(a: str, b: str) -> bool:
        if re.findall(r"[][]", a) != re.findall(r"[][]", b):
            return False
        try:
            return math.isclose(float(a.strip("*[+]")), float(b.strip("*[+]")), rel_tol=1e-9, abs_tol=1e-6)
        except ValueError:
            return False

    own, other = (re.sub(r"(memoryUsage|chunkCount),:\d+", r"\1,?", reply).split(",") for reply in (ours, theirs))
    if len(own) != len(other) or not all(a == b or is_close(a, b) for a, b in zip(own, other, strict=True)):
        return None
    return ",".join(b if a == b else "?" for a, b in zip(own, other, strict=True))


def exchange(servers: list[Server], peers: list[Peer]) -> None:
    """Makes each server load the other's RDB file."""
    for peer in peers:
        peer.call("SAVE")
    ours, theirs = (server.folder / "dump.rdb" for server in servers)
    saved = ours.read_bytes()
    shutil.copy(theirs, ours)
    theirs.write_bytes(saved)
    for peer in peers:
        assert peer.call("DEBUG RELOAD NOSAVE") == "+OK"


def lines(seed: int, steps: int) -> Iterator[str | None]:
    """Yields the commands of a seed, and None where the files are exchanged."""
    rng, clock = Random(seed), [100]
    yield from [
        "FLUSHALL",
        "SET text 1",
        *(f"TS.CREATE {key}" for key in ["raw", "even", "twa", "d0", "d1", "d2", "d3"]),
    ]
    yield from commands(rng, clock, CREATIONS, 30)
    yield from [f"TS.ADD {key} 99 1" for key in ["s0", "s1", "s2", "kept", "raw", "even", "gaps"]]
    for _ in range(3):
        yield from commands(rng, clock, 4 * (WRITES + READS) + RARE, steps)
        yield None
    yield from commands(rng, clock, READS, 30)


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/compare/series", description=__doc__)
    parser.add_argument("balas", type=program, help="the program of Balas")
    parser.add_argument("redis", type=program, help="Redis 8.10 or later")
    parser.add_argument("module", type=Path, help="the library of RedisTimeSeries")
    parser.add_argument("--seeds", type=int, default=50, help="the number of seeds, from 0")
    parser.add_argument("--steps", type=int, default=1500, help="the number of commands in each of three rounds")
    parser.add_argument("--record", type=Path, help="a file for the replies of Redis, such as tests/data/series.txt")
    options = parser.parse_args()
    recording, differences = ["# Replies of Redis, from tests/compare/series. `?` stands for any value."], 0
    with ExitStack() as cleanup:
        common = ["enable-debug-command yes"]
        servers = [
            Server.temporary(cleanup, options.balas, common),
            Server.temporary(cleanup, options.redis, [*common, f'loadmodule "{options.module.absolute()}"']),
        ]
        peers = [Peer(cleanup, server) for server in servers]
        for seed in range(options.seeds):
            for peer in peers:
                peer.call(f"HELLO {2 + seed % 2}")
            recording.append(f"HELLO {2 + seed % 2} => ?")
            for line in lines(seed, options.steps):
                if line is None:
                    exchange(servers, peers)
                    continue
                own, other = (peer.call(line) for peer in peers)
                if (reply := agreed(own, other)) is None:
                    print(f"seed {seed}: {line}: {own[:400]} instead of {other[:400]}")
                    differences += 1
                    break
                recording.append(f"{line} => {reply}")
    if options.record:
        options.record.write_text("\n".join(recording) + "\n")
    print(f"{differences} of {options.seeds} seeds differ, after {len(recording) - 1} commands")
    return int(differences > 0)


if __name__ == "__main__":
    sys.exit(main())
