"""What the clients and events of a scenario work with while it runs on one server."""

import selectors
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing
from enum import Enum, auto
from random import Random

from data import Data
from harness.connection import Command, Connection, error_kinds, pipeline
from harness.server import Server
from harness.waiting import wait_until
from program import Program
from usage import Usage

Action = Callable[[], None]

# The clients spread their work over this time, multiplied by the size.
SECONDS_PER_SIZE = 0.3
POLL_SECONDS = 0.02


class Stopped(Exception):
    """The run has ended before the action."""


class Figure(Enum):
    """A kind of figure that only some scenarios have, for one or more subjects. `measures.py` describes each."""

    CALL_TIME = auto()
    REFUSAL = auto()
    COUNTED_USE = auto()
    UNCOUNTED_USE = auto()
    LOST_KEYS = auto()
    LOST_MESSAGES = auto()
    REPEATED_MESSAGES = auto()
    FILES = auto()
    MISSES = auto()
    USED_MEMORY = auto()
    BACKLOG = auto()


class Stage:
    def __init__(self, program: Program, server: Server, data: Data, size: int, cleanup: ExitStack) -> None:
        self.program = program
        self.server = server
        self.usage = Usage(server)
        self.replica: Server | None = None
        self.connections: list[Connection] = []
        self.figures: dict[tuple[Figure, str], float] = {}
        self.data = data
        self.size = size
        self.cleanup = cleanup
        self.seconds = SECONDS_PER_SIZE * size
        self.rng = Random(0)
        # When the actions begin, in the time of `time.monotonic`. A preparation may set it.
        self.begin = 0.0
        # What runs beside the actions, until these have ended.
        self.companions: list[Action] = []
        self.stopped = threading.Event()
        self._lock = threading.Lock()
        self._errors: Counter[str] = Counter()
        self.longest_wait_seconds = 0.0

    def connect(self, server: Server | None = None) -> Connection:
        """Returns a connection that is closed after the run."""
        connection = (server or self.server).connect()
        self.cleanup.callback(connection.close)
        self.connections.append(connection)
        return connection

    def record(self, figure: Figure, subject: str, value: float) -> None:
        self.figures[figure, subject] = value

    def wait_for_cluster(self) -> None:
        with closing(self.server.connect()) as admin:
            if admin.info("cluster")["cluster_enabled"] == "1":
                self.wait_until("the cluster is up", lambda: "cluster_state:ok" in admin.call("CLUSTER", "INFO"))

    def wait_for_replica(self) -> None:
        if not self.replica:
            return
        with closing(self.server.connect()) as master, closing(self.replica.connect()) as replica:
            goal = master.info("replication")

            def has_caught_up() -> bool:
                info = replica.info("replication")
                is_linked = info["master_link_status"] == "up" and "state=online" in master.call("INFO", "replication")
                return is_linked and int(info["master_repl_offset"]) >= int(goal["master_repl_offset"])

            self.wait_until("the replica has caught up", has_caught_up)

    def count_errors(self, kinds: Iterable[str]) -> None:
        with self._lock:
            self._errors.update(kinds)

    def errors(self) -> Counter[str]:
        with self._lock:
            return self._errors.copy()

    def sleep_until(self, moment: float) -> None:
        if self.stopped.wait(max(0, moment - time.monotonic())):
            raise Stopped

    def sleep(self, seconds: float) -> None:
        self.sleep_until(time.monotonic() + seconds)

    def wait_until(self, what: str, condition: Callable[[], bool]) -> None:
        wait_until(what, lambda: self.stopped.is_set() or condition(), POLL_SECONDS)
        self.sleep(0)

    def paced(self, count: int) -> Iterator[int]:
        """Yields the numbers below `count`, evenly spread over the run. A slow server gets them all, too."""
        for number in range(count):
            self.sleep_until(self.begin + self.seconds * number / count)
            yield number

    def throttled(self, chunks: Iterable[bytes], bytes_per_second: float) -> Iterator[bytes]:
        """Yields the chunks as a link of this speed would. It cannot make up for more than a short pause."""
        due = time.monotonic()
        for chunk in chunks:
            yield chunk
            due = max(due, time.monotonic() - 0.1) + len(chunk) / bytes_per_second
            self.sleep_until(due)

    def sender(self, encoded_pipelines: Iterable[bytes], connection: Connection | None = None) -> Action:
        """Returns the action that sends the pipelines at an even pace, and counts the errors."""
        work, client = list(encoded_pipelines), connection or self.connect()

        def send() -> None:
            for number in self.paced(len(work)):
                self.count_errors(error_kinds(client.exchange(work[number])))

        return send

    def add_probe(self, commands: Sequence[Command]) -> None:
        """Adds a client that repeats these cheap commands, one at a time, and records its longest wait."""
        work, client = [pipeline([command]) for command in commands], self.connect()

        def probe() -> None:
            while True:
                for encoded in work:
                    self.sleep(0.005)
                    sent = time.monotonic()
                    replies = client.exchange(encoded)
                    waited = time.monotonic() - sent
                    with self._lock:
                        self.longest_wait_seconds = max(self.longest_wait_seconds, waited)
                    self.count_errors(error_kinds(replies))

        self.companions.append(probe)

    def add_listeners(self, connections: Sequence[Connection], bytes_per_second: float = float("inf")) -> None:
        """Reads all that these connections get, at this speed for all together."""

        def chunks() -> Iterator[bytes]:
            with selectors.DefaultSelector() as selector:
                for connection in connections:
                    selector.register(connection.socket, selectors.EVENT_READ, connection)
                while not self.stopped.is_set():
                    for ready, _ in selector.select(POLL_SECONDS):
                        try:
                            yield ready.data.receive()
                        except ConnectionError:
                            selector.unregister(ready.fileobj)
                            self.count_errors(["disconnect of a listener"])

        def listen() -> None:
            for chunk in self.throttled(chunks(), bytes_per_second):
                self.count_errors(error_kinds(chunk))

        self.companions.append(listen)
