"""Compares the replies of Balas and of Redis 8 with RedisBloom to seeded CF, CMS, TOPK and TDIGEST commands.

Between rounds, each server loads the other's dumps. Exits with 1 after a difference.
"""

import argparse
import math
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from random import Random

from harness.connection import HOST, encode
from harness.server import Server
from missing import program

KEYS = {"CF": "c", "CMS": "m", "TOPK": "t", "TDIGEST": "d"}
# In a template, `K` is a key, `I` an item, `N` a count, `V` a value and `Q` a quantile. `A|B` is a choice.
# Top-K decays always or never, so that chance plays no part.
CREATIONS = [
    "CF.RESERVE K 4|16|60|3 BUCKETSIZE 1|2|3 MAXITERATIONS 1|20 EXPANSION 0|1|1|2|3",
    "CMS.INITBYDIM K 7 3",
    "CMS.INITBYDIM K 7 3 CELL_SIZE 1|2|3|4|8",
    "TOPK.RESERVE K 1|3|12 3|8|50 1|3 1|1e-300",
    "TDIGEST.CREATE K COMPRESSION 50|100",
]
WRITES = [
    *["CF.ADD|CF.ADD|CF.ADDNX|CF.DEL|CF.DEL K I"] * 3,
    "CF.INSERT|CF.INSERTNX K NOCREATE ITEMS I I I",
    "CMS.INCRBY K I N I N|4294967290|-1|N|N",
    "CMS.MERGE K 2 K K WEIGHTS 1|0|-1 1|2",
    "TOPK.ADD K I I I",
    "TOPK.INCRBY K I N I N",
    "TDIGEST.ADD K V V V V V V V V V V V V",
]
READS = [
    "CF.COUNT|CF.EXISTS K I",
    "CF.MEXISTS|CMS.QUERY|TOPK.QUERY|TOPK.COUNT K I I",
    "CF.INFO|CF.DEBUG|CMS.INFO|TOPK.INFO|TOPK.LIST|TDIGEST.MIN|TDIGEST.MAX K",
    "CF.SCANDUMP K 0|1",
    "TOPK.LIST K WITHCOUNT",
]
# Redis merges a t-digest when it is queried, so these come only before the dumps are exchanged.
LAST = [
    "TDIGEST.QUANTILE K 0 Q Q 1",
    "TDIGEST.CDF|TDIGEST.RANK|TDIGEST.REVRANK K V V -1 1000",
    "TDIGEST.BYRANK|TDIGEST.BYREVRANK K 0 N 50 100000",
    "TDIGEST.TRIMMED_MEAN K 0|0.1|0.4 0.5|0.9|1",
    "CF.COMPACT K",
]


class Peer:
    """A connection whose replies are text that keeps their types."""

    def __init__(self, cleanup: ExitStack, server: Server) -> None:
        self.socket = cleanup.enter_context(socket.create_connection((HOST, server.port), 30))
        self.file = cleanup.enter_context(self.socket.makefile("rb"))

    def call(self, line: str) -> str:
        words = line.split()
        self.socket.sendall(encode([bytes.fromhex(word[2:]) if word.startswith("0x") else word for word in words]))
        return self.read()

    def read(self) -> str:
        line = self.file.readline()[:-2].decode()
        if line[0] in "*%~" and line != "*-1":
            return f"{line[0]}[{','.join(self.read() for _ in range(int(line[1:]) * (2 if line[0] == '%' else 1)))}]"
        if line[0] != "$" or line == "$-1":
            return line
        data = self.file.read(int(line[1:]) + 2)[:-2]
        return f"${data.decode()}" if all(33 <= byte <= 126 for byte in data) else f"x{data.hex()}"


def commands(rng: Random, templates: list[str], count: int) -> Iterator[str]:
    for _ in range(count):
        name, *words = (rng.choice(word.split("|")) for word in rng.choice(templates).split())
        family = KEYS[name.split(".")[0]]
        makers: dict[str, Callable[[], object]] = {
            "K": lambda family=family: f"{family}{rng.randrange(2)}" if rng.random() < 0.97 else "text",  # type: ignore[misc]
            "I": lambda: f"i{rng.randrange(40)}",
            "N": lambda: rng.randrange(6),
            "V": lambda: round(rng.uniform(0, 100), 7),
            "Q": lambda: round(rng.random(), 3),
        }
        yield " ".join([name, *(str(makers[word]()) if word in makers else word for word in words)])


def is_close(ours: str, theirs: str) -> bool:
    """Whether two replies differ only in the last digits of their numbers."""
    pairs = [[word.strip("*[]$:") for word in reply.split(",")] for reply in (ours, theirs)]
    try:
        return all(a == b or math.isclose(float(a), float(b), rel_tol=1e-12) for a, b in zip(*pairs, strict=True))
    except ValueError:
        return False


def compare(ours: Peer, theirs: Peer, seed: int, steps: int) -> Iterator[tuple[str, str, str]]:
    """Yields each command as Balas gets it, and both replies."""
    rng = Random(seed)

    def both(*lines: str) -> Iterator[tuple[str, str, str]]:
        return ((line, ours.call(line), theirs.call(line)) for line in lines)

    for peer in (ours, theirs):
        peer.call(f"HELLO {2 + seed % 2}")
    yield f"HELLO {2 + seed % 2}", "?", "?"
    yield from both("FLUSHALL", "SET text 1", *commands(rng, CREATIONS, 24))
    for _ in range(2):
        yield from both(*commands(rng, WRITES + READS, steps), *commands(rng, LAST, 12))
        for key in (f"{family}{number}" for family in KEYS.values() for number in range(2)):
            own, other = ours.call(f"DUMP {key}"), theirs.call(f"DUMP {key}")
            if other.startswith("x"):
                accepted = theirs.call(f"RESTORE {key} 0 0{own} REPLACE")
                line = f"RESTORE {key} 0 0{other} REPLACE"
                yield line, ours.call(line), accepted


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/compare/sketches", description=__doc__)
    parser.add_argument("balas", type=program, help="the program of Balas")
    parser.add_argument("redis", type=program, help="Redis 8")
    parser.add_argument("module", type=Path, help="the library of RedisBloom")
    parser.add_argument("--seeds", type=int, default=50, help="the number of seeds, from 0")
    parser.add_argument("--steps", type=int, default=1500, help="the number of commands in each of two rounds")
    parser.add_argument("--record", type=Path, help="a file for the replies of Redis, such as tests/data/sketches.txt")
    options = parser.parse_args()
    recording, differences = ["# Replies of Redis 8.12, from tests/compare/sketches. `?` stands for any reply."], 0
    with ExitStack() as cleanup:
        ours = Peer(cleanup, Server.temporary(cleanup, options.balas, []))
        theirs = Peer(cleanup, Server.temporary(cleanup, options.redis, [f'loadmodule "{options.module.absolute()}"']))
        for seed in range(options.seeds):
            for line, own, other in compare(ours, theirs, seed, options.steps):
                recording.append(f"{line} => {other}")
                if own != other and not (line.startswith("TDIGEST") and is_close(own, other)):
                    print(f"seed {seed}: {line[:200]}: {own[:200]} instead of {other[:200]}")
                    differences += 1
                    break
    if options.record:
        options.record.write_text("\n".join(recording) + "\n")
    print(f"{differences} of {options.seeds} seeds differ, after {len(recording) - 1} commands")
    return int(differences > 0)


if __name__ == "__main__":
    sys.exit(main())
