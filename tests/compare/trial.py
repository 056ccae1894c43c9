"""Runs one scenario on one server, and records what happens."""

import socket
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, nullcontext, suppress
from dataclasses import dataclass

from data import MB, encoded_creation
from harness.connection import HOST, Connection, pipeline
from harness.waiting import ServerFailure
from host import on_one_core, start_competitors
from program import Program
from scenario import Scenario
from settings import Settings
from stage import POLL_SECONDS, Action, Figure, Stage, Stopped

# Each reading of the memory walks the page tables.
MEMORY_POLL_SECONDS = 0.1
# The time that a server gets to free what its clients have left.
RELEASE_SECONDS = 0.5
# Fewer lookups give no reliable hit rate.
MIN_LOOKUPS = 2000


@dataclass(frozen=True)
class Outcome:
    errors: Counter[str]
    keys_before: int
    fewest_keys: int
    evicted_keys: int
    # By how much the used memory was below its start after an eviction.
    emptied_percent: float
    maxmemory_bytes: int
    backlog_growth_bytes: int
    memory_before_bytes: int
    peak_memory_bytes: int
    memory_after_bytes: int
    longest_wait_seconds: float
    cpu_seconds: float
    background_seconds: float
    is_background_finished: bool
    seconds: float
    figures: dict[tuple[Figure, str], float]


class Actor(threading.Thread):
    """Runs an action. If the server ends it early, that counts as an error."""

    def __init__(self, stage: Stage, name: str, action: Action) -> None:
        super().__init__(name=name, daemon=True)
        self.stage, self.action = stage, action
        self.end: float | None = None
        self.defect: Exception | None = None

    def run(self) -> None:
        try:
            self.action()
        except Stopped:
            pass
        except OSError:
            self.stage.count_errors([f"disconnect of {self.name}"])
        except ServerFailure as failure:
            self.stage.count_errors([f"{self.name}: {failure}"])
        except Exception as defect:
            self.defect = defect
        self.end = time.monotonic()


class KeyCounter:
    """Follows what eviction does to the number of keys."""

    def __init__(self, stage: Stage) -> None:
        self.stage, self.connection = stage, stage.connect()
        self.before = self.fewest = int(self.connection.info("keyspace")["keys"])
        self.evicted = 0
        self.bytes_before = self.fewest_bytes = _counted_bytes(self.connection)
        self.backlog_before_bytes = self.backlog_bytes = self._read_backlog_bytes()

    def _read_backlog_bytes(self) -> int:
        return int(self.connection.info("memory")["mem_replication_backlog"])

    def follow(self) -> None:
        while True:
            self.stage.sleep(POLL_SECONDS)
            info = self.connection.info("stats", "keyspace")
            if int(info["evicted_keys"]) > self.evicted:
                self.fewest_bytes = min(self.fewest_bytes, _counted_bytes(self.connection))
                self.backlog_bytes = self._read_backlog_bytes()
            self.evicted = int(info["evicted_keys"])
            # Keys that expire or are deleted are not lost.
            self.fewest = min(self.fewest, max(int(info["keys"]), self.before - self.evicted))


def _fill(stage: Stage, scenario: Scenario) -> None:
    settings = scenario.settings
    with closing(stage.server.connect()) as loader:
        if settings.is_cluster:
            loader.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            stage.wait_for_cluster()
        for encoded in encoded_creation(stage.data):
            loader.require(encoded)
    if settings.has_replica:
        directives = settings.directives(stage.program.is_balas)
        stage.replica = stage.program.start(stage.cleanup, *directives, f"replicaof {HOST} {stage.server.port}")
        stage.wait_for_replica()
    for part in scenario.clients + scenario.events:
        part.warm_up(stage)
    if settings.appendfsync:
        with closing(stage.server.connect()) as loader:
            # One synced write, so that the disk has all the data before the run begins.
            loader.call("CONFIG", "SET", "appendfsync", "always")
            loader.require(pipeline([["SET", "sync", 1], ["DEL", "sync"]]))
            loader.call("CONFIG", "SET", "appendfsync", settings.appendfsync)


def _counted_bytes(admin: Connection) -> int:
    """Returns the memory that counts for `maxmemory`."""
    info = admin.info("memory")
    return int(info["used_memory"]) - int(info["mem_not_counted_for_evict"])


@contextmanager
def _recording_totals(stage: Stage, settings: Settings) -> Iterator[None]:
    """Records the files, the hit rate and the used memory, before the clients come and after they have left."""
    with closing(stage.server.connect()) as admin:
        before, file_bytes, used_bytes = admin.info("stats"), stage.usage.file_bytes(), _counted_bytes(admin)
        yield
        stage.stopped.set()
        for connection in stage.connections:
            with suppress(OSError):
                connection.socket.shutdown(socket.SHUT_RDWR)
        time.sleep(RELEASE_SECONDS)
        # This waits for a thread that is still closing a connection. In a stock server, each command does.
        admin.call("DBSIZE")
        after = admin.info("stats")
        hits, misses = (int(after[field]) - int(before[field]) for field in ("keyspace_hits", "keyspace_misses"))
        if hits + misses >= MIN_LOOKUPS:
            stage.record(Figure.MISSES, "all reads", 100 * misses / (hits + misses))
        stage.record(Figure.USED_MEMORY, "with the data", used_bytes / MB)
        stage.record(
            Figure.USED_MEMORY, "growth after the clients have left", max(0, _counted_bytes(admin) - used_bytes) / MB
        )
        # Chance decides when a rule has saved last. A save that has not ended in time has no file yet.
        if not settings.saves_often and admin.info("persistence")["rdb_bgsave_in_progress"] == "0":
            stage.record(Figure.FILES, "with the data", file_bytes / MB)
            stage.record(Figure.FILES, "growth in the run", max(0, stage.usage.file_bytes() - file_bytes) / MB)


def _perform(stage: Stage, scenario: Scenario, patience_seconds: float, spare_bytes: int) -> Outcome:
    usage, data = stage.usage, stage.data
    stage.add_probe([[data.type.length, data.key(stage.rng.randrange(data.layout.keys))] for _ in range(1000)])
    parts = sorted(scenario.clients + scenario.events, key=lambda part: part.sets_begin)
    actors = [Actor(stage, type(part).__name__, part.prepare(stage)) for part in parts]
    keys = KeyCounter(stage)
    companions = [Actor(stage, action.__name__, action) for action in [*stage.companions, keys.follow]]
    maxmemory_bytes = 0
    if scenario.settings.limit:
        admin = stage.connect()
        maxmemory_bytes = _counted_bytes(admin) + scenario.settings.limit.room_bytes(data) + spare_bytes
        admin.call("CONFIG", "SET", "maxmemory", maxmemory_bytes)
    memory_before = peak_memory = usage.memory_bytes()
    start_competitors(stage.cleanup, scenario.settings.competitors)
    stage.sleep_until(stage.begin)

    usage.reset_own_peak()
    cpu_before, stage.begin = usage.cpu_seconds(), time.monotonic()
    for actor in companions + actors:
        actor.start()
    while any(actor.is_alive() for actor in actors) and time.monotonic() < stage.begin + patience_seconds:
        time.sleep(MEMORY_POLL_SECONDS)
        peak_memory = max(peak_memory, usage.memory_bytes())
    end = time.monotonic()

    for actor in companions + actors:
        if actor.defect:
            raise actor.defect
    for server in filter(None, [stage.server, stage.replica]):
        server.require_running()
    stage.count_errors(f"{actor.name} is unfinished" for actor in actors if actor.is_alive())
    background_ends = [actor.end for actor, part in zip(actors, parts, strict=True) if part.is_background_work]
    return Outcome(
        errors=stage.errors(),
        keys_before=keys.before,
        fewest_keys=keys.fewest,
        evicted_keys=keys.evicted,
        emptied_percent=100 - 100 * keys.fewest_bytes / keys.bytes_before,
        maxmemory_bytes=maxmemory_bytes,
        backlog_growth_bytes=keys.backlog_bytes - keys.backlog_before_bytes,
        memory_before_bytes=memory_before,
        peak_memory_bytes=max(peak_memory, usage.own_peak_bytes()),
        memory_after_bytes=usage.memory_bytes(),
        longest_wait_seconds=stage.longest_wait_seconds,
        cpu_seconds=usage.cpu_seconds() - cpu_before,
        background_seconds=max((at or end for at in background_ends), default=stage.begin) - stage.begin,
        is_background_finished=None not in background_ends,
        seconds=end - stage.begin,
        figures=stage.figures,
    )


def run(
    program: Program, scenario: Scenario, size: int, patience_seconds: float, has_totals: bool, spare_bytes: int = 0
) -> Outcome:
    """Adds `spare_bytes` to `maxmemory`.

    Raises `ServerFailure` if the server crashes, or the scenario cannot be prepared.
    """
    with ExitStack() as cleanup:
        with on_one_core() if scenario.settings.competitors else nullcontext():
            server = program.start(cleanup, *scenario.settings.directives(program.is_balas))
        stage = Stage(program, server, scenario.data.times(size), size, cleanup)
        try:
            _fill(stage, scenario)
            with _recording_totals(stage, scenario.settings) if has_totals else nullcontext():
                return _perform(stage, scenario, patience_seconds, spare_bytes)
        except OSError as error:
            server.require_running()
            raise ServerFailure(str(error)) from error
        finally:
            stage.stopped.set()
