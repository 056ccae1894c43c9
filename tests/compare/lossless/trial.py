"""Causes one failure after the other, and counts the lost writes. Requires: the namespaces of `sandbox.py`."""

import time
from dataclasses import dataclass, field
from functools import partial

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

    def set_up(self) -> None:
        stage = self._stage
        administration.form(stage)
        for action in [*(writer.run for writer in stage.writers), *(host.supervise for host in stage.hosts.values())]:
            in_thread(action)
        self._recover()

    def inject(self, failure: Failure) -> str:
        """Returns a description of the failure."""
        # The caller's checks take time, and the failure needs the promise again.
        wait_until_passes(self._require_protection, RECOVERY_SECONDS)
        stage = self._stage
        roles = {host: host for host in stage.hosts}
        for shard, master in self.masters.items():
            roles[shard.hosts[0]], roles[master] = master, shard.hosts[0]
        faults = [with_hosts(fault, roles) for fault in failure]
        name = f"{' and '.join(map(str, faults))} (masters: {' '.join(self.masters.values())})"
        stage.journal.note(f"BEGIN {name}")
        for thread in [in_thread(partial(fault.perform, stage)) for fault in faults]:
            thread.join()
        stage.journal.note("END")
        try:
            self._recover()
        except ServerFailure as error:
            raise ServerFailure(f"after {name}: {error}") from error
        return name

    def _recover(self) -> None:
        def check() -> None:
            self.masters = stays_in_order(self._stage)
            self._require_protection()

        wait_until_passes(check, RECOVERY_SECONDS + RECOVERY_TIMEOUTS * self._stage.deployment.timeout_seconds)

    def _require_protection(self) -> None:
        for master in self.masters.values() if self._awaits_protection else ():
            require(administration.is_protected(master), f"{master} does not report failover_protection:full")


class Trial(Injector):
    def __init__(self, stage: Stage, awaits_protection: bool) -> None:
        super().__init__(stage, awaits_protection)
        # The values that the last check has found, and removed from the lists. Their replies may have come later.
        self._removed: dict[Shard, set[str]] = {}
        for index, writer in enumerate(stage.writers):
            if writer.shard == stage.deployment.shards[0]:
                stage.writers[index] = PipelinedWriter(
                    writer.host, writer.shard, stage.deployment.replication, stage.journal
                )

    def run_round(self, failure: Failure) -> Round:
        before = self.masters
        name = self.inject(failure)
        writes = self._take_writes()
        lost = [write for shard in self.masters for write in self._lost(shard, writes[shard])]
        return Round(KINDS[type(failure[0])], name, self.masters != before, sum(map(len, writes.values())), lost)

    def _take_writes(self) -> dict[Shard, list[Write]]:
        """Removes the acknowledged writes from the writers, which keep running."""
        writes: dict[Shard, list[Write]] = {shard: [] for shard in self.masters}
        for writer in self._stage.writers:
            taken = writer.writes[:]
            del writer.writes[: len(taken)]
            writes[writer.shard] += taken
        return writes

    def _lost(self, shard: Shard, writes: list[Write]) -> list[Write]:
        """Returns the writes that the master lacks, and shortens its list for the next round."""
        master = self.masters[shard]
        _, values = administration.read_data(self._stage.deployment, shard, master)
        kept = self._removed.get(shard, set()).union(values)
        self._removed[shard] = set(values)
        ask(master, "LTRIM", list_of(shard), len(values), -1)
        return [write for write in writes if write.value not in kept]


def run(order: Order, failures: tuple[Failure, ...], awaits_protection: bool) -> Outcome:
    stage, outcome = build_stage(order), Outcome()
    trial = Trial(stage, awaits_protection)
    try:
        trial.set_up()
        for failure in failures:
            outcome.rounds.append(trial.run_round(failure))
    except (OSError, ServerFailure) as error:
        outcome.disorder = str(error)
    outcome.logs = logs_of(stage)
    outcome.crashes = count_crashes(stage, outcome.logs)
    return outcome
