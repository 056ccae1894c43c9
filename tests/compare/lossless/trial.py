"""Causes one failure after the other, and counts the lost writes. Requires: the namespaces of `sandbox.py`."""

import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise

from faults import administration
from faults.client import Client, ask
from faults.deployment import Shard
from faults.sandbox import Order
from faults.stage import Stage
from faults.trial import (
    RECOVERY_SECONDS,
    RECOVERY_TIMEOUTS,
    build_stage,
    count_crashes,
    in_thread,
    logs_of,
    stays_in_order,
)
from faults.writer import INTERVAL_SECONDS, Write, Writer, list_of
from harness.connection import encode
from harness.waiting import ServerFailure, require, wait_until_passes
from lossless.catalog import KINDS, Failure, with_hosts

PIPELINE_DEPTH = 32


class PipelinedWriter(Writer):
    interval_seconds = 0.005

    def _write(self, client: Client) -> None:
        numbers, sent = [next(self._numbers) for _ in range(PIPELINE_DEPTH)], self._journal.now()
        client.send(b"".join(encode(["RPUSH", list_of(self.shard), f"{self.host}-{number}"]) for number in numbers))
        state = "acknowledges writes"
        for number in numbers:
            try:
                client.read()
            except ServerFailure as error:
                state = f"refuses writes: {str(error)[:60]}"
            else:
                self.writes.append(Write(self.host, number, sent, self._journal.now()))
        self._enter(state)
        if state.startswith("refuses"):
            time.sleep(INTERVAL_SECONDS)


@dataclass(frozen=True)
class Round:
    """A failure from which the deployment has recovered."""

    kind: str
    failure: str
    has_failed_over: bool
    acknowledged: int
    lost: list[Write]
    # The number of further lost writes, which the manual excepts from its promise.
    excepted: int
    # The longest time in which a shard has acknowledged no write.
    pause_seconds: float


@dataclass
class Outcome:
    rounds: list[Round] = field(default_factory=list)
    # Why the trial has ended early.
    disorder: str | None = None
    crashes: int = 0
    logs: dict[str, str] = field(default_factory=dict)


class Injector:
    """Causes one failure at a time, and waits until the deployment has recovered."""

    def __init__(self, stage: Stage, awaits_protection: bool) -> None:
        self._stage, self._awaits_protection = stage, awaits_protection
        self.masters: dict[Shard, str] = {}
        self._failure_start = 0.0

    def set_up(self) -> None:
        stage = self._stage
        administration.form(stage)
        for action in [*(writer.run for writer in stage.writers), *(host.supervise for host in stage.hosts.values())]:
            in_thread(action)
        self._recover()

    def inject(self, failure: Failure) -> str:
        """Returns a description of the failure."""
        # The caller's checks take time, and the failure needs the promise again.
        self._wait_for_masters(administration.check)
        stage = self._stage
        roles = {host: host for host in stage.hosts}
        for shard, master in self.masters.items():
            roles[shard.hosts[0]], roles[master] = master, shard.hosts[0]
        faults = [with_hosts(fault, roles) for fault in failure]
        name = f"{' and '.join(map(str, faults))} (masters: {' '.join(self.masters.values())})"
        stage.journal.note(f"BEGIN {name}")
        self._failure_start = stage.journal.now()
        for thread in [in_thread(partial(fault.perform, stage)) for fault in faults]:
            thread.join()
        stage.journal.note("END")
        try:
            self._recover()
        except ServerFailure as error:
            raise ServerFailure(f"after {name}: {error}") from error
        return name

    def _recover(self) -> None:
        self._wait_for_masters(stays_in_order)

    def _wait_for_masters(self, find_masters: Callable[[Stage], dict[Shard, str]]) -> None:
        def check() -> None:
            self.masters = find_masters(self._stage)
            self._require_protection()

        wait_until_passes(check, RECOVERY_SECONDS + RECOVERY_TIMEOUTS * self._stage.deployment.timeout_seconds)

    def _require_protection(self) -> None:
        level = "crash" if self._stage.deployment.kind == "pair" else "full"
        for master in self.masters.values() if self._awaits_protection else ():
            reported = administration.protection_of(master)
            require(reported == level, f"{master} reports failover_protection:{reported} instead of {level}")


class Trial(Injector, ABC):
    """Checks the acknowledged writes after each failure."""

    def run_round(self, failure: Failure) -> Round:
        before = self.masters
        name = self.inject(failure)
        writes = self._take_writes()
        missing = [write for shard in self.masters for write in self._missing(shard, writes[shard])]
        lost = [write for write in missing if not self._may_lose(write)]
        # A former master may have taken its role back already.
        has_failed_over = self.masters != before or any(
            write.host != before[shard] and not self._may_lose(write) for shard in writes for write in writes[shard]
        )
        acknowledged = sum(map(len, writes.values()))
        excepted, pause = len(missing) - len(lost), max(map(self._longest_pause, writes.values()))
        return Round(self._kind_of(failure), name, has_failed_over, acknowledged, lost, excepted, pause)

    def _longest_pause(self, writes: list[Write]) -> float:
        start = self._failure_start
        moments = sorted(write.acknowledged for write in writes if write.acknowledged > start)
        return max((later - earlier for earlier, later in pairwise([start, *moments])), default=0)

    @abstractmethod
    def _kind_of(self, failure: Failure) -> str:
        """Returns the row of the totals in which the failure counts."""

    def _may_lose(self, write: Write) -> bool:
        """Whether the manual excepts the write from its promise."""
        return False

    def _take_writes(self) -> dict[Shard, list[Write]]:
        """Removes the acknowledged writes from the writers, which keep running."""
        writes: dict[Shard, list[Write]] = {shard: [] for shard in self.masters}
        for writer in self._stage.writers:
            taken = writer.writes[:]
            del writer.writes[: len(taken)]
            writes[writer.shard] += taken
        return writes

    @abstractmethod
    def _missing(self, shard: Shard, writes: list[Write]) -> list[Write]:
        """Takes the writes of this round. Returns the acknowledged writes that the master lacks."""


class PipelinedTrial(Trial):
    """The clients of the first shard write in pipelines."""

    def __init__(self, stage: Stage, awaits_protection: bool) -> None:
        super().__init__(stage, awaits_protection)
        # The values that the last check has found, and removed from the lists. Their replies may have come later.
        self._removed: dict[Shard, set[str]] = {}
        for index, writer in enumerate(stage.writers):
            if writer.shard == stage.deployment.shards[0]:
                stage.writers[index] = PipelinedWriter(
                    writer.host, writer.shard, stage.deployment.replication, stage.journal
                )

    def _kind_of(self, failure: Failure) -> str:
        return KINDS[type(failure[0])]

    def _missing(self, shard: Shard, writes: list[Write]) -> list[Write]:
        """Checks only this round's writes, and shortens the list for the next round."""
        master = self.masters[shard]
        _, values = administration.read_data(self._stage.deployment, shard, master)
        kept = self._removed.get(shard, set()).union(values)
        self._removed[shard] = set(values)
        ask(master, "LTRIM", list_of(shard), len(values), -1)
        return [write for write in writes if write.value not in kept]


def run(kind: type[Trial], order: Order, failures: tuple[Failure, ...], awaits_protection: bool) -> Outcome:
    stage, outcome = build_stage(order), Outcome()
    trial = kind(stage, awaits_protection)
    try:
        trial.set_up()
        for failure in failures:
            outcome.rounds.append(trial.run_round(failure))
    except (OSError, ServerFailure) as error:
        outcome.disorder = str(error)
    outcome.logs = logs_of(stage)
    outcome.crashes = count_crashes(stage, outcome.logs)
    return outcome
