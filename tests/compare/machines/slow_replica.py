"""Measures a master's throughput before and while its replica is slow, in a Sentinel group on three machines."""

import argparse
import selectors
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from threading import Event

from comparison import Results
from faults import administration
from faults.client import Client, ask
from faults.deployment import machine_of
from faults.disk import build_library
from faults.runner import keep_logs
from faults.sandbox import NoStart, Order, Sandboxes
from faults.schedule import Schedule
from faults.stage import Stage
from faults.trial import build_stage, logs_of
from harness.connection import encode
from harness.waiting import PATIENCE_SECONDS, ServerFailure, require, wait_until
from machines.deployment import SENTINEL_GROUP
from program import Program

DEPLOYMENT = replace(SENTINEL_GROUP, records_syncs=False)
MASTER, REPLICA = DEPLOYMENT.servers
CLIENTS = 20
WRITE = encode(["SET", "key", "x" * 100])
WARM_UP_SECONDS = 1
MEASURED_SECONDS = 5
# After this time, the master must have regained this share of its throughput.
REGAIN_SECONDS = 5
LEAST_SHARE = 0.5
READ_SECONDS = 0.2
SLOW_SCRIPT = "local sum = 0 for i = 1, tonumber(ARGV[1]) do sum = sum + i % 7 end return sum"
TRIAL_ITERATIONS = 3_000_000
SYNC_MS = 40
# The narrow link carries this share of the writes that the master had accepted before.
LINK_SHARE = 0.1
# The minimum time in which the link carries one write per client. A master drops a replica only above 10 ms.
LINK_ROUND_SECONDS = 0.025

# Makes the replica slow. It takes the writes per second before that.
Slowdown = Callable[[Stage, float], AbstractContextManager[None]]


@contextmanager
def _in_background(step: Callable[[], object], pause_seconds: float) -> Iterator[None]:
    """Repeats a step, and raises its error at the end."""
    stop = Event()

    def repeat() -> None:
        while not stop.wait(pause_seconds):
            step()

    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
    future.result()


@contextmanager
def _slow_reads(stage: Stage, rate: float) -> Iterator[None]:
    with closing(Client(REPLICA, PATIENCE_SECONDS)) as client:
        start = time.monotonic()
        client.ask("EVAL_RO", SLOW_SCRIPT, 0, TRIAL_ITERATIONS)
        iterations = round(TRIAL_ITERATIONS * READ_SECONDS / (time.monotonic() - start))
        with _in_background(partial(client.ask, "EVAL_RO", SLOW_SCRIPT, 0, iterations), 0):
            yield


def _slow_disk(stage: Stage, rate: float) -> AbstractContextManager[None]:
    return stage.hosts[REPLICA].disk.delayed(0, SYNC_MS)


def _narrow_link(stage: Stage, rate: float) -> AbstractContextManager[None]:
    writes = min(LINK_SHARE * rate, CLIENTS / LINK_ROUND_SECONDS)
    return stage.network.limited_rate(machine_of(MASTER), max(8, round(writes * len(WRITE) * 8 / 1000)))


@dataclass(frozen=True)
class Condition:
    title: str
    slowdown: Slowdown
    # Whether the master must keep reporting `failover_protection:full`.
    stays_protected: bool = False
    replica_settings: tuple[str, ...] = ()


CONDITIONS = [
    Condition("slow reads", _slow_reads, stays_protected=True),
    Condition("slow disk", _slow_disk, replica_settings=("appendonly", "yes", "appendfsync", "always")),
    Condition("narrow link", _narrow_link),
]


@dataclass(frozen=True)
class Outcome:
    # Writes per second.
    before: float
    during: float
    # Each `failover_protection` that the master has reported while the replica was slow.
    levels: set[str]
    logs: dict[str, str] = field(repr=False)

    def findings(self, condition: Condition) -> list[str]:
        is_slow = self.during < LEAST_SHARE * self.before
        is_unprotected = condition.stays_protected and self.levels != {"full"}
        return ["throughput"] * is_slow + ["protection"] * is_unprotected

    def __str__(self) -> str:
        rates = f"{self.before:.0f} SETs per second, then {self.during:.0f} ({self.during / self.before:.0%})"
        return f"{rates}; protection: {', '.join(sorted(self.levels))}"


class Load(ExitStack):
    """Clients that each wait for their reply before they write again."""

    def __init__(self) -> None:
        super().__init__()
        self._selector = self.enter_context(selectors.DefaultSelector())
        for _ in range(CLIENTS):
            client = self.enter_context(closing(Client(MASTER)))
            self._selector.register(client.socket, selectors.EVENT_READ, client)
            client.send(WRITE)

    def run(self, seconds: float) -> float:
        """Returns the writes per second. Raises `ServerFailure` if one is rejected."""
        end, count = time.monotonic() + seconds, 0
        while (left := end - time.monotonic()) > 0:
            for key, _ in self._selector.select(left):
                key.data.read()
                key.data.send(WRITE)
                count += 1
        return count / seconds


def _measure(order: Order, condition: Condition, awaits_protection: bool) -> Outcome | NoStart:
    """Requires: the namespaces of `sandbox.py`."""
    stage, levels = build_stage(order), set()
    try:
        administration.form(stage)
        if condition.replica_settings:
            ask(REPLICA, "CONFIG", "SET", *condition.replica_settings)
            wait_until("the replica has its AOF", lambda: "aof_rewrite_in_progress:0" in ask(REPLICA, "INFO")[0])
        wait_until("the master is protected", lambda: not awaits_protection or administration.is_protected(MASTER))
        with Load() as load:
            load.run(WARM_UP_SECONDS)
            before = load.run(MEASURED_SECONDS)
            require(before, "the master acknowledges no writes")
            stage.journal.note(f"BEGIN {condition.title}")
            with (
                condition.slowdown(stage, before),
                _in_background(lambda: levels.add(administration.protection_of(MASTER) or "not reported"), 0.1),
            ):
                load.run(REGAIN_SECONDS)
                during = load.run(MEASURED_SECONDS)
    except (OSError, ServerFailure) as error:
        return NoStart(str(error), logs_of(stage))
    return Outcome(before, during, levels, logs_of(stage))


def results(options: argparse.Namespace) -> Results:
    """Only the program under test has findings. Other work on the machine disturbs, so each round must have them."""
    library = build_library()

    def run(condition: Condition, program: Program) -> list[str]:
        order = Order(Schedule(DEPLOYMENT, ()), program, program, library)
        outcome = sandboxes.run(partial(_measure, order, condition, program is options.ours))
        findings = ["no result"] if isinstance(outcome, NoStart) else outcome.findings(condition)
        print(f"{condition.title}, {program.name}: {outcome.reason if isinstance(outcome, NoStart) else outcome}")
        if (findings and program is options.ours) or options.verbose:
            logs = {Path(name): text for name, text in outcome.logs.items()}
            print(f"    logs: {keep_logs(condition.title, logs, options.logs)}")
        sys.stdout.flush()
        return findings

    with closing(Sandboxes()) as sandboxes:
        for condition in CONDITIONS:
            for other in options.others:
                run(condition, other)
            for _ in range(options.rounds):
                if not (findings := run(condition, options.ours)):
                    break
            yield condition.title, findings
