"""The clients of a scenario. A new kind is a class, and a line in `CLIENTS`."""

import json
from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from random import Random

from data import Expiry, Layout
from harness.connection import Command, Connection, encode, error_kinds, pipeline, pipelines
from scenario import Part, Scenario
from stage import Action, Figure, Stage

# At size 1. Python sends so many without effort.
MAX_PIPELINES = 300
MAX_ELEMENTS = 6000


def _element_count(stage: Stage, share: float, depth: int) -> int:
    """Returns how many elements a client uses: this share of the data, if it can send them in time."""
    return max(1, min(int(share * stage.data.elements), min(MAX_ELEMENTS, MAX_PIPELINES * depth) * stage.size))


def _sender(stage: Stage, commands: Iterable[Command], depth: int, connection: Connection | None = None) -> Action:
    # Clients do not put many large values into one pipeline.
    return stage.sender(
        pipelines(commands, max(1, min(depth, 1_000_000 // stage.data.layout.element_bytes))), connection
    )


def publisher(stage: Stage, count: int, message_bytes: int) -> Action:
    return stage.sender(pipelines([["PUBLISH", "news", b"m" * message_bytes]] * (count * stage.size), 100))


@dataclass(frozen=True)
class Pipelines(Part):
    share: float
    depth: int

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(share=rng.choice([0.02, 0.1, 0.2, 0.5]), depth=rng.choice([1, 16, 100, 1000]))

    def amount(self) -> str:
        return f"up to {self.share:.0%} of the elements, in pipelines of {self.depth}"

    def count(self, stage: Stage) -> int:
        return _element_count(stage, self.share, self.depth)


class Adder(Pipelines):
    def __str__(self) -> str:
        return f"adds {self.amount()}"

    def fits(self, scenario: Scenario) -> bool:
        return not scenario.has(HotKeys)

    def prepare(self, stage: Stage) -> Action:
        return _sender(stage, stage.data.additions(self.count(stage)), self.depth)


class Changer(Pipelines):
    def __str__(self) -> str:
        return f"changes {self.amount()}"

    def prepare(self, stage: Stage) -> Action:
        return _sender(stage, stage.data.at_random(stage.data.type.change, self.count(stage), stage.rng), self.depth)


class Reader(Pipelines):
    def __str__(self) -> str:
        return f"reads {self.amount()}"

    def prepare(self, stage: Stage) -> Action:
        return _sender(stage, stage.data.at_random(stage.data.type.read, self.count(stage), stage.rng), self.depth)


class CachingReader(Pipelines):
    def __str__(self) -> str:
        return f"has CLIENT TRACKING on, and reads {self.amount()}"

    def prepare(self, stage: Stage) -> Action:
        connection = stage.connect()
        connection.require(pipeline([["HELLO", 3], ["CLIENT", "TRACKING", "ON"]]))
        reads = stage.data.at_random(stage.data.type.read, self.count(stage), stage.rng)
        return _sender(stage, reads, self.depth, connection)


class Scripts(Pipelines):
    SCRIPT = "return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))"

    def __str__(self) -> str:
        return f"runs scripts that change {self.amount()}"

    def prepare(self, stage: Stage) -> Action:
        changes = stage.data.at_random(stage.data.type.change, self.count(stage), stage.rng)
        calls = (["EVAL", self.SCRIPT, 1, key, name, *rest] for name, key, *rest in changes)
        return _sender(stage, calls, self.depth)


class Renewer(Pipelines):
    def __str__(self) -> str:
        return f"renews the time to live of the keys of {self.amount()}"

    def fits(self, scenario: Scenario) -> bool:
        return scenario.data.expiry is Expiry.KEYS

    def prepare(self, stage: Stage) -> Action:
        renewals = stage.data.at_random(lambda key, _: [["EXPIRE", key, 7200]], self.count(stage), stage.rng)
        return _sender(stage, renewals, self.depth)


@dataclass(frozen=True)
class Sessions(Part):
    """A fork copies only the pages with the expiry times."""

    command: str

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(rng.choice(["EXPIRE", "EXPIRE", "PERSIST"]))

    def __str__(self) -> str:
        return f"sends {self.command} for all keys at once"

    def prepare(self, stage: Stage) -> Action:
        client, seconds = stage.connect(), [7200] if self.command == "EXPIRE" else []
        keys = map(stage.data.key, range(stage.data.layout.keys))
        work = list(pipelines(([self.command, key, *seconds] for key in keys), 100))

        def send() -> None:
            # A snapshot has begun by then.
            stage.sleep(stage.seconds / 10)
            for encoded in work:
                stage.count_errors(error_kinds(client.exchange(encoded)))

        return send


@dataclass(frozen=True)
class Garbage(Part):
    CONNECTIONS = 16

    script: str

    @classmethod
    def draw(cls, rng: Random) -> Part:
        words = "local t = {} for w in ARGV[1]:gmatch('%d+') do t[#t + 1] = {w .. 'x'} end return #t"
        return cls(rng.choice(["return #cjson.decode(ARGV[1])", "return #ARGV[1]:rep(10)", words]))

    def __str__(self) -> str:
        return f"{self.CONNECTIONS} connections take turns with a script that makes garbage: {self.script}"

    def prepare(self, stage: Stage) -> Action:
        clients = [stage.connect() for _ in range(self.CONNECTIONS)]
        document = json.dumps([{"id": number, "tags": [str(number)]} for number in range(1000 * stage.size)])
        call = pipeline([["EVAL", self.script, 0, document]])

        def send() -> None:
            for number in stage.paced(len(clients)):
                stage.count_errors(error_kinds(clients[number].exchange(call)))

        return send


@dataclass(frozen=True)
class Tenants(Part):
    databases: int
    keys: int

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(databases=rng.choice([3, 15, 15]), keys=rng.choice([10, 100]))

    def __str__(self) -> str:
        return f"adds small keys to {self.databases} other databases"

    def fits(self, scenario: Scenario) -> bool:
        return not scenario.settings.is_cluster

    def prepare(self, stage: Stage) -> Action:
        keys = list(replace(stage.data, layout=Layout(self.keys * stage.size, 1, 16)).creation())
        return stage.sender(pipeline([["SELECT", 1 + number], *keys]) for number in range(self.databases))


class HotKeys(Part):
    MIN_KEYS = 500
    ONE_IN = 10
    READS = 20

    def __str__(self) -> str:
        return f"has often read one key in {self.ONE_IN}, adds half as many keys as exist, and needs the hot ones again"

    def fits(self, scenario: Scenario) -> bool:
        return (
            scenario.settings.limit is not None
            and scenario.data.layout.keys >= self.MIN_KEYS
            and not scenario.has(Adder)
        )

    def _for_each(self, stage: Stage, command: str) -> list[Command]:
        return [[command, stage.data.key(number)] for number in range(0, stage.data.layout.keys, self.ONE_IN)]

    def warm_up(self, stage: Stage) -> None:
        client = stage.connect()
        # The clock of LRU counts seconds.
        stage.sleep(1.1)
        for encoded in list(pipelines(self._for_each(stage, stage.data.type.length), 1000)) * self.READS:
            client.require(encoded)

    def prepare(self, stage: Stage) -> Action:
        client, lookups = stage.connect(), self._for_each(stage, "EXISTS")
        add = _sender(stage, stage.data.additions(stage.data.elements // 2), 100)

        def displace() -> None:
            add()
            misses = sum(client.require(encoded).count(b":0\r\n") for encoded in pipelines(lookups, 100))
            stage.record(Figure.MISSES, "hot keys", 100 * misses / len(lookups))

        return displace


@dataclass(frozen=True)
class Idlers(Part):
    command: str
    is_crowd: bool

    @classmethod
    def draw(cls, rng: Random) -> Part:
        if rng.random() < 0.5:
            return cls(rng.choice(["BLPOP", "BZPOPMIN", "WATCH", "SUBSCRIBE"]), is_crowd=True)
        return cls(rng.choice(["SUBSCRIBE", "SSUBSCRIBE", "PSUBSCRIBE"]), is_crowd=False)

    def __str__(self) -> str:
        if self.is_crowd:
            return f"thousands of connections wait after {self.command} of five names"
        return f"one connection waits after {self.command} of very many names"

    def fits(self, scenario: Scenario) -> bool:
        # The buffers that stock takes back from idle connections would be room for keys.
        return not (self.is_crowd and scenario.settings.limit)

    def prepare(self, stage: Stage) -> Action:
        if self.is_crowd:
            timeout = ["0"] if self.command.startswith("B") else []
            for client in [stage.connect() for _ in range(300 * stage.size)]:
                client.send(encode([self.command, *(f"{{idle}}{number}" for number in range(5)), *timeout]))
        else:
            # Each message is matched with each pattern.
            client, names = stage.connect(), (100 if self.command == "PSUBSCRIBE" else 20_000) * stage.size
            for encoded in pipelines(([self.command, f"idle:{number}"] for number in range(names)), 1000):
                client.require(encoded)
        stage.connect().call("PING")
        return lambda: None


@dataclass(frozen=True)
class SlowReader(Part):
    VALUE_BYTES = 1000

    share: float
    has_limit: bool

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(share=rng.choice([0.1, 0.4]), has_limit=rng.random() < 0.5)

    def __str__(self) -> str:
        limit = ", with maxmemory-clients a quarter and 4 MB above that" if self.has_limit else ""
        return f"asks for replies as large as {self.share:.0%} of the data at once, and reads them slowly{limit}"

    def prepare(self, stage: Stage) -> Action:
        total_bytes = int(self.share * stage.data.estimated_memory_bytes)
        connection = stage.connect()
        connection.limit_receive_buffer()
        connection.call("SET", "page", b"p" * self.VALUE_BYTES)
        if self.has_limit:
            connection.call("CONFIG", "SET", "maxmemory-clients", total_bytes * 5 // 4 + 4_000_000)
        request = pipeline([["GET", "page"]] * (total_bytes // self.VALUE_BYTES))

        def read() -> None:
            connection.send(request)
            stage.sleep(stage.seconds / 3)
            replies = b"".join(stage.throttled(connection.replies(), total_bytes / (stage.seconds / 2)))
            stage.count_errors(error_kinds(replies))

        return read


@dataclass(frozen=True)
class Trackers(Part):
    count: int

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(count=rng.choice([2, 10, 30]))

    def __str__(self) -> str:
        return f"{self.count} connections track all keys with BCAST"

    def fits(self, scenario: Scenario) -> bool:
        return scenario.has(*WRITERS)

    def prepare(self, stage: Stage) -> Action:
        trackers = [stage.connect() for _ in range(self.count)]
        for tracker in trackers:
            tracker.require(pipeline([["HELLO", 3], ["CLIENT", "TRACKING", "ON", "BCAST"]]))
        stage.add_listeners(trackers)
        return lambda: stage.sleep(stage.seconds)


@dataclass(frozen=True)
class Subscribers(Part):
    MESSAGES = 500

    count: int
    message_bytes: int
    is_slow: bool

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(count=rng.choice([1, 5, 20]), message_bytes=rng.choice([10, 1000]), is_slow=rng.random() < 0.5)

    def __str__(self) -> str:
        speed = ", and read half as fast as these are published" if self.is_slow else ""
        return f"{self.count} subscribers get messages of {self.message_bytes} bytes{speed}"

    def prepare(self, stage: Stage) -> Action:
        subscribers = [stage.connect() for _ in range(self.count)]
        for subscriber in subscribers:
            subscriber.limit_receive_buffer()
            subscriber.call("SUBSCRIBE", "news")
        message_bytes = len(encode(["message", "news", b"m" * self.message_bytes]))
        bytes_per_second = self.count * self.MESSAGES * stage.size * message_bytes / stage.seconds
        stage.add_listeners(subscribers, bytes_per_second / 2 if self.is_slow else float("inf"))
        return publisher(stage, self.MESSAGES, self.message_bytes)


@dataclass(frozen=True)
class Workers(Part):
    CONNECTIONS = 30
    JOBS_EACH = 20

    queues: int

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(queues=rng.choice([1, 10]))

    def __str__(self) -> str:
        return f"many connections wait in BLPOP on {self.queues} lists, which another one fills"

    def prepare(self, stage: Stage) -> Action:
        workers = [stage.connect() for _ in range(self.CONNECTIONS * stage.size)]
        for number, worker in enumerate(workers):
            worker.send(encode(["BLPOP", f"jobs:{number % self.queues}", 0]) * self.JOBS_EACH)
        stage.add_listeners(workers)
        admin = stage.connect()

        def have_shrunk() -> bool:
            return not any("cmd=blpop" in c and "rbs=16384" in c for c in admin.call("CLIENT", "LIST").splitlines())

        # Stock soon frees 15 KB of each new connection. After `maxmemory` is set, that would be room for keys.
        stage.wait_until("the reply buffers have shrunk", have_shrunk)
        jobs = (["RPUSH", f"jobs:{number % self.queues}", "job"] for number in range(len(workers) * self.JOBS_EACH))
        return stage.sender(pipelines(jobs, 10))


@dataclass(frozen=True)
class Visitors(Part):
    CONNECTIONS = 800
    NAMES = 200

    habit: str

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(habit=rng.choice(["read", "track", "track", "watch", "subscribe to"]))

    def __str__(self) -> str:
        return f"short connections each {self.habit} the same {self.NAMES} names, and close"

    def commands(self) -> Iterator[Command]:
        names = [f"{{shared}}{number}" for number in range(self.NAMES)]
        if self.habit == "track":
            yield ["CLIENT", "TRACKING", "ON"]
        yield [{"watch": "WATCH", "subscribe to": "SUBSCRIBE"}.get(self.habit, "EXISTS"), *names]

    def prepare(self, stage: Stage) -> Action:
        visit = pipeline(self.commands())

        def come_and_go() -> None:
            for _ in stage.paced(self.CONNECTIONS * stage.size):
                with closing(stage.server.connect()) as connection:
                    stage.count_errors(error_kinds(connection.exchange(visit)))

        return come_and_go


class Waiter(Part):
    """The time of its WAIT counts for the longest wait."""

    def __str__(self) -> str:
        return "publishes messages, and waits for the replica after each"

    def fits(self, scenario: Scenario) -> bool:
        return scenario.settings.has_replica

    def prepare(self, stage: Stage) -> Action:
        stage.add_probe([["PUBLISH", "awaited", 1], ["WAIT", 1, 2000]])
        return lambda: None


@dataclass(frozen=True)
class Searcher(Part):
    """Stock servers have no search. So this shows what an index does to the other clients and to the keys."""

    SEARCHES = 20
    # These read keys while the other clients write them. Each runs once, because it visits all documents.
    AGGREGATIONS = (
        "FILTER exists(@f0) GROUPBY 0 REDUCE COUNT 0",
        "SORTBY 1 @__key MAX 10 LOAD 1 @f0 FILTER exists(@f0) GROUPBY 0",
    )

    kind: str

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(kind=rng.choice(["TAG", "TEXT"]))

    def __str__(self) -> str:
        return f"searches an index of a {self.kind} field, only in Balas"

    def prepare(self, stage: Stage) -> Action:
        searches: list[Command] = [["PING"]] * (self.SEARCHES * stage.size)
        if stage.program.is_balas:
            search: Command = ["FT.SEARCH", "index", "*", "LIMIT", 0, 10, "RETURN", 1, "absent"]
            create: Command = ["FT.CREATE", "index", "PREFIX", 1, stage.data.key_prefix, "SCHEMA", "f0", self.kind]
            stage.connect().require(pipeline([create, [*search, "TIMEOUT", 0]]))
            searches = [search] * len(searches)
            for place, steps in enumerate(self.AGGREGATIONS, len(searches) // 2):
                searches[place] = ["FT.AGGREGATE", "index", "*", *steps.split()]
        return stage.sender(pipelines(searches, 1))


WRITERS: list[type[Part]] = [Adder, Changer, Scripts, Renewer]
CLIENTS: list[type[Part]] = [*WRITERS, Reader, CachingReader, SlowReader, Trackers, Subscribers, Workers, Visitors]
CLIENTS += [Garbage, Tenants, HotKeys, Idlers, Waiter]
