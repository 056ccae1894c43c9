"""Runs one scenario on one server, and records what happens."""

import threading
import time
from collections import Counter
from contextlib import ExitStack, closing
from dataclasses import dataclass

from data import encoded_creation
from harness.connection import pipeline
from harness.waiting import ServerFailure
from program import Program
from scenario import Scenario
from settings import MemoryLimit, Settings
from stage import POLL_SECONDS, Action, Stage, Stopped

# Each reading of the memory walks the page tables.
MEMORY_POLL_SECONDS = 0.1


@dataclass(frozen=True)
class Outcome:
    errors: Counter[str]
    keys_before: int
    fewest_keys: int
    evicted_keys: int
    memory_before_bytes: int
    peak_memory_bytes: int
    memory_after_bytes: int
    longest_wait_seconds: float
    cpu_seconds: float
    background_seconds: float
    is_background_finished: bool
    seconds: float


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

    def follow(self) -> None:
        while True:
            self.stage.sleep(POLL_SECONDS)
            info = self.connection.info("stats", "keyspace")
            self.evicted = int(info["evicted_keys"])
            # Keys that expire or are deleted are not lost.
            self.fewest = min(self.fewest, max(int(info["keys"]), self.before - self.evicted))


def _fill(stage: Stage, settings: Settings) -> None:
    with closing(stage.server.connect()) as loader:
        if settings.is_cluster:
            loader.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            stage.wait_until("the cluster is up", lambda: "cluster_state:ok" in loader.call("CLUSTER", "INFO"))
        for encoded in encoded_creation(stage.data):
            loader.require(encoded)
        if settings.appendfsync:
            # One synced write, so that the disk has all the data before the run begins.
            loader.call("CONFIG", "SET", "appendfsync", "always")
            loader.require(pipeline([["SET", "sync", 1], ["DEL", "sync"]]))
            loader.call("CONFIG", "SET", "appendfsync", settings.appendfsync)


def _set_maxmemory(stage: Stage, limit: MemoryLimit) -> None:
    admin = stage.connect()
    info = admin.info("memory")
    counted_bytes = int(info["used_memory"]) - int(info["mem_not_counted_for_evict"])
    admin.call("CONFIG", "SET", "maxmemory", counted_bytes + limit.room_bytes(stage.data))


def _perform(stage: Stage, scenario: Scenario, patience_seconds: float) -> Outcome:
    usage, data = stage.usage, stage.data
    stage.add_probe([[data.type.length, data.key(stage.rng.randrange(data.layout.keys))] for _ in range(1000)])
    parts = sorted(scenario.clients + scenario.events, key=lambda part: part.sets_begin)
    actors = [Actor(stage, type(part).__name__, part.prepare(stage)) for part in parts]
    keys = KeyCounter(stage)
    companions = [Actor(stage, action.__name__, action) for action in [*stage.companions, keys.follow]]
    if scenario.settings.limit:
        _set_maxmemory(stage, scenario.settings.limit)
    memory_before = peak_memory = usage.memory_bytes()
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
    stage.server.require_running()
    stage.count_errors(f"{actor.name} is unfinished" for actor in actors if actor.is_alive())
    background_ends = [actor.end for actor, part in zip(actors, parts, strict=True) if part.is_background_work]
    return Outcome(
        errors=stage.errors(),
        keys_before=keys.before,
        fewest_keys=keys.fewest,
        evicted_keys=keys.evicted,
        memory_before_bytes=memory_before,
        peak_memory_bytes=max(peak_memory, usage.own_peak_bytes()),
        memory_after_bytes=usage.memory_bytes(),
        longest_wait_seconds=stage.longest_wait_seconds,
        cpu_seconds=usage.cpu_seconds() - cpu_before,
        background_seconds=max((at or end for at in background_ends), default=stage.begin) - stage.begin,
        is_background_finished=None not in background_ends,
        seconds=end - stage.begin,
    )


def run(program: Program, scenario: Scenario, size: int, patience_seconds: float) -> Outcome:
    """Raises `ServerFailure` if the server crashes, or the scenario cannot be prepared."""
    with ExitStack() as cleanup:
        server = program.start(cleanup, *scenario.settings.directives(program.is_balas))
        stage = Stage(program, server, scenario.data.times(size), size, cleanup)
        try:
            _fill(stage, scenario.settings)
            return _perform(stage, scenario, patience_seconds)
        except OSError as error:
            server.require_running()
            raise ServerFailure(str(error)) from error
        finally:
            stage.stopped.set()
