"""Measures the CPU time of queries, quiet and under writes.

It runs 13 kinds of queries on hashes with 12 words, three tags and a number. One hash in 100 has a vector. Each of
three rounds measures 2,000 writes per second alone, the query alone, and both. The writes increment a field outside the
schema, change the number, replace a document, or delete and insert one.

The ratio is the median time under writes, minus the cost of the writes themselves, divided by the time without writes.
The exit code is 1 if it exceeds 1.5, or if the machine cannot sustain the writes. Writes alone wake more threads than
writes mixed with queries, so a ratio can be below 1. The time including the writes is an upper bound.
"""

import argparse
import itertools
import multiprocessing
import socket
import statistics
import struct
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from multiprocessing.connection import Connection
from pathlib import Path
from random import Random

from harness.server import UnixServer

Command = list[str | bytes]

GOAL = 1.5
CREATE = (
    "FT.CREATE idx SCHEMA body TEXT article TAG category TAG shop TAG SORTABLE price NUMERIC SORTABLE"
    " vector VECTOR HNSW 6 TYPE FLOAT32 DIM 16 DISTANCE_METRIC L2"
)
# One of so many documents has a vector. A graph of all would take most of the run to build.
VECTOR_STEP = 100
TEXT_WORDS = 12
# As unevenly frequent as the words of a language.
WORDS = Random(1).choices([f"w{n}x" for n in range(50_000)], [1 / (n + 10) for n in range(50_000)], k=500_000)
# An underscore stands for a space in an argument.
QUERIES = {
    "one key by tag": "FT.SEARCH idx @article:{{a{number}}}",
    "tag and range": "FT.SEARCH idx @shop:{{s{shop}}}_@price:[100_500]",
    "sorted page": "FT.SEARCH idx @category:{{c{category}}} SORTBY price DESC",
    "word": "FT.SEARCH idx {word}",
    "two words, highlighted": "FT.SEARCH idx {word}_{next} HIGHLIGHT",
    "phrase": 'FT.SEARCH idx "{word}_{next}"',
    "prefix": "FT.SEARCH idx w{prefix}*",
    "nearest vectors": "FT.SEARCH idx *=>[KNN_10_@vector_$v] DIALECT 2 PARAMS 2 v VECTOR",
    "groups from the index": "FT.AGGREGATE idx * GROUPBY 1 @shop REDUCE SUM 1 @price",
    "groups from the keys": "FT.AGGREGATE idx * GROUPBY 1 @category REDUCE COUNT 0",
    "groups of a word": "FT.AGGREGATE idx w1x GROUPBY 1 @category REDUCE SUM 1 @price",
    "sort, then load": "FT.AGGREGATE idx * SORTBY 2 @price DESC MAX 10 LOAD *",
    "export by cursor": "FT.AGGREGATE idx @article:{{a12*}} LOAD * WITHCURSOR COUNT 100",
}


def encode(commands: Iterable[Command]) -> bytes:
    parts = []
    for command in commands:
        words = [word.encode() if isinstance(word, str) else word for word in command]
        parts += [b"*%d\r\n" % len(words), *(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)]
    return b"".join(parts)


class Client:
    """Parses no replies, so that the server is busy for most of the time."""

    END = b"+PONG\r\n"

    def __init__(self, path: Path) -> None:
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.connect(str(path))

    def call(self, commands: bytes) -> bytes:
        self.socket.sendall(commands + b"PING\r\n")
        replies = b""
        while not replies.endswith(self.END):
            if not (part := self.socket.recv(1 << 16)):
                raise ConnectionError("the server has closed the connection")
            replies += part
        if replies.startswith(b"-"):
            raise RuntimeError(replies[:200])
        return replies.removesuffix(self.END)

    def query(self, commands: bytes) -> None:
        reply = self.call(commands)
        while b"WITHCURSOR" in commands and (cursor := int(reply.rpartition(b":")[2])):
            reply = self.call(b"FT.CURSOR READ idx %d\r\n" % cursor)


def vector(rng: Random) -> bytes:
    return struct.pack("16f", *(rng.random() for _ in range(16)))


def document(rng: Random, number: int) -> Command:
    at = rng.randrange(len(WORDS) - TEXT_WORDS)
    fields = f"article a{number} category c{rng.randrange(20)} shop s{rng.randrange(100)} price {at % 99_991 / 100}"
    command: Command = ["HSET", f"doc:{number}", "body", " ".join(WORDS[at : at + TEXT_WORDS]), *fields.split()]
    return command if number % VECTOR_STEP else [*command, "vector", vector(rng)]


def writes(rng: Random, documents: int) -> Iterator[Command]:
    """Yields increments of a field outside the schema, new prices, new contents, and deletions with insertions."""
    while True:
        viewed, priced, replaced, deleted = (rng.randrange(documents) for _ in range(4))
        yield ["HINCRBY", f"doc:{viewed}", "views", "1"]
        yield ["HSET", f"doc:{priced}", "price", str(rng.randrange(1000))]
        yield document(rng, replaced)
        yield ["DEL", f"doc:{deleted}"]
        yield document(rng, deleted)


def run_writer(path: Path, documents: int, rate: int, orders: Connection) -> None:
    """Writes from one message to the next, and then sends the number of its writes and their seconds."""
    client, commands = Client(path), writes(Random(2), documents)
    while orders.recv():
        start, count = time.monotonic(), 0
        while not orders.poll(0.001):
            # Without a limit, each batch for a server that lags would be longer than the last.
            due = min(int((time.monotonic() - start) * rate) - count, 100)
            client.call(encode(itertools.islice(commands, due)))
            count += due
        orders.recv()
        orders.send((count, time.monotonic() - start))


def variants(template: str, documents: int) -> list[Command]:
    rng, commands = Random(3), list[Command]()
    for _ in range(32 if template.startswith("FT.SEARCH") else 1):
        at, number = rng.randrange(len(WORDS) - 1), rng.randrange(documents)
        text = template.format(
            number=number, shop=at % 100, category=at % 20, prefix=100 + at % 400, word=WORDS[at], next=WORDS[at + 1]
        )
        commands.append([vector(rng) if word == "VECTOR" else word.replace("_", " ") for word in text.split()])
    return commands


class Bench:
    def __init__(self, pid: int, path: Path, documents: int, args: argparse.Namespace) -> None:
        self.pid, self.client, self.documents, self.args = pid, Client(path), documents, args
        self.rates: list[float] = []
        self.orders, theirs = multiprocessing.Pipe()
        multiprocessing.Process(target=run_writer, args=(path, documents, args.writes, theirs), daemon=True).start()

    def cpu_ms(self) -> float:
        # Linux has this clock for all threads of a process.
        return time.clock_gettime(~self.pid << 3 | 2) * 1000

    def settle(self, seconds: float) -> None:
        """Waits until the server has been almost idle for so long."""
        before = float("-inf")
        while (now := self.cpu_ms()) - before > 50 * seconds:
            before = now
            time.sleep(seconds)

    def fill(self) -> None:
        self.client.call(CREATE.encode() + b"\r\n")
        rng = Random(1)
        for first in range(0, self.documents, 200):
            self.client.call(encode(document(rng, n) for n in range(first, min(first + 200, self.documents))))
        self.settle(0.5)

    def phase(self, action: Callable[[], None], has_writes: bool) -> tuple[float, int, int]:
        """Repeats an action. Returns the CPU time with all work that follows, and the numbers of actions and writes."""
        before, end, actions, written = self.cpu_ms(), time.monotonic() + self.args.seconds, 0, 0
        if has_writes:
            self.orders.send(True)
        while actions == 0 or time.monotonic() < end:
            action()
            actions += 1
        if has_writes:
            self.orders.send(False)
            written, seconds = self.orders.recv()
            self.rates.append(written / seconds)
        self.settle(0.02)
        return self.cpu_ms() - before, actions, written

    def write_ms(self) -> float:
        cpu_ms, _, written = self.phase(lambda: time.sleep(self.args.seconds), True)
        return cpu_ms / max(written, 1)

    def query_ms(self, template: str, has_writes: bool = False) -> tuple[float, float]:
        """Returns the CPU time and the number of writes, both for one query."""
        commands = variants(template, self.documents)
        encoded = encode(commands)
        cpu_ms, actions, written = self.phase(lambda: self.client.query(encoded), has_writes)
        return cpu_ms / actions / len(commands), written / actions / len(commands)

    def report(self) -> bool:
        """Prints the table, and returns whether all queries meet the goal."""
        queries = {name: template for name, template in QUERIES.items() if self.args.only in name}
        fresh, ratios = {name: self.query_ms(template)[0] for name, template in queries.items()}, []
        print(f"\n{self.documents} documents, {self.args.writes} writes per second, CPU ms\n")
        print("| query | before any write | quiet | under writes | without the writes' own | ratio |")
        print("|---" * 6 + "|")
        for name, template in queries.items():
            rounds = []
            for _ in range(self.args.rounds):
                write_ms = self.write_ms()
                (quiet, _), (busy, written) = self.query_ms(template), self.query_ms(template, has_writes=True)
                own = busy - written * write_ms
                rounds.append((quiet, busy, own, own / quiet))
            *times, ratio = map(statistics.median, zip(*rounds, strict=True))
            print("|", name, *(f"| {ms:.3f}" for ms in [fresh[name], *times]), f"| {ratio:.2f} |", flush=True)
            ratios.append(ratio)
        rate = statistics.mean(self.rates)
        is_valid = rate >= 0.9 * self.args.writes and min(ratios) > 0
        print(f"\n{rate:.0f} writes per second were reached.", "" if is_valid else "The machine is too busy to tell.")
        return is_valid and all(ratio <= GOAL for ratio in ratios)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("balas", type=Path, help="the binary")
    parser.add_argument("--documents", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--writes", type=int, default=2000, help="per second")
    parser.add_argument("--seconds", type=float, default=0.3, help="of each phase")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help="a part of the names of the queries")
    args, is_met = parser.parse_args(), True
    for documents in args.documents:
        with ExitStack() as stack:
            server = UnixServer(stack, args.balas.resolve(), "--search-timeout", "0")
            server.socket.close()
            bench = Bench(server.process.pid, server.path, documents, args)
            bench.fill()
            is_met &= bench.report()
    sys.exit(0 if is_met else 1)


if __name__ == "__main__":
    main()
