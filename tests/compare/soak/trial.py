"""Runs the soak until its time is over or it has a finding. Requires: the namespaces of `sandbox.py`."""

import math
import time
from dataclasses import dataclass, field
from random import Random

from faults.client import Client, ask, fields
from faults.deployment import Deployment, Persistence, Replication, Shard
from faults.process_faults import Restart
from faults.sandbox import Order
from faults.schedule import Fault
from faults.stage import Stage
from faults.trial import build_stage, count_crashes, logs_of
from harness.waiting import ServerFailure, wait_until
from lossless.catalog import TIMEOUT_SECONDS, draw_failure, with_hosts
from lossless.trial import Injector
from soak.checks import GROWTH_BYTES, Finding, check_lists
from soak.clients import Group, Ledger, TransactionWriter

PASSWORD = "password"
CLIENTS_PER_HOST = 2
# These are never restarted, because that would hide a leak.
LONG_LIVED = ("c0", "c1")


@dataclass(frozen=True)
class DefaultCluster(Deployment):
    is_cluster: bool = True
    replicas: int = 1
    timeout_seconds: int = TIMEOUT_SECONDS
    # Describes the default. No directive sets it.
    persistence: Persistence = Persistence.EVERYSEC
    disk_bytes: int = 1 << 30

    def config(self, host: str) -> list[str]:
        mode = [] if self.replication is Replication.DEFAULT else [f"replication-mode {self.replication.value}"]
        cluster = ["cluster-enabled yes", f"cluster-node-timeout {1000 * self.timeout_seconds}"]
        return [*cluster, f"requirepass {PASSWORD}", f"masterauth {PASSWORD}", *mode]


@dataclass
class Outcome:
    failures: list[str] = field(default_factory=list)
    failovers: int = 0
    acknowledged: int = 0
    unknown: int = 0
    findings: list[Finding] = field(default_factory=list)
    # A sample after each failure, by host and field of INFO.
    memory: dict[tuple[str, str], list[int]] = field(default_factory=dict)
    logs: dict[str, str] = field(default_factory=dict)


def _draw_fault(rng: Random, deployment: Deployment) -> Fault:
    """Moves a fault of shard a to a random shard."""
    while True:
        hosts = deployment.hosts
        start = hosts.index(rng.choice(deployment.masters))
        rotation = dict(zip(hosts, hosts[start:] + hosts[:start], strict=True))
        fault = with_hosts(draw_failure(rng, deployment)[0], rotation)
        if not (isinstance(fault, Restart) and fault.host in LONG_LIVED):
            return fault


class Soak(Injector):
    def __init__(self, stage: Stage, seed: int) -> None:
        super().__init__(stage, awaits_protection=stage.deployment.replication is not Replication.ASYNC)
        self.outcome, self._rng = Outcome(), Random(seed)
        self._ledgers = [Ledger(shard) for shard in stage.deployment.shards]
        stage.writers = [
            TransactionWriter(host, ledger, stage, Random(self._rng.random()))
            for ledger in self._ledgers
            for host in ledger.shard.hosts * CLIENTS_PER_HOST
        ]

    def run(self, minutes: float) -> None:
        end = time.monotonic() + 60 * minutes
        while time.monotonic() < end and not self.outcome.findings:
            groups, before = self._retire(), self.masters
            self.outcome.failures.append(self.inject((_draw_fault(self._rng, self._stage.deployment),)))
            self.outcome.failovers += self.masters != before
            for shard, group in groups:
                self._verify(shard, group)
            self._sample_memory()
        for shard, group in self._retire():
            self._verify(shard, group)

    def _retire(self) -> list[tuple[Shard, Group]]:
        return [(ledger.shard, group) for ledger in self._ledgers for group in ledger.retire()]

    def _verify(self, shard: Shard, group: Group) -> None:
        """Checks the lists, and deletes them."""
        wait_until("the clients have left the retired lists", lambda: not group.in_flight)
        master, outcome = self.masters[shard], self.outcome
        final = {key: [value.rstrip() for value in ask(master, "LRANGE", key, 0, -1)] for key in group.keys}
        if findings := check_lists(group.transactions, final):
            outcome.findings += findings
            outcome.logs[f"lists-{group.keys[0]}"] = "\n".join(map(repr, [final, *group.transactions]))
        unknown = sum(each.acknowledged == math.inf for each in group.transactions)
        outcome.unknown += unknown
        outcome.acknowledged += len(group.transactions) - unknown
        ask(master, "DEL", *group.keys)

    def _sample_memory(self) -> None:
        for host in LONG_LIVED:
            info = fields(host, "INFO", "memory")
            for metric in GROWTH_BYTES:
                self.outcome.memory.setdefault((host, metric), []).append(int(info[metric]))
            self._stage.journal.note(f"{host} has {', '.join(f'{name} {info[name]}' for name in GROWTH_BYTES)}")


def run(order: Order, seed: int, minutes: float) -> Outcome:
    Client.password = PASSWORD
    stage = build_stage(order)
    soak = Soak(stage, seed)
    outcome = soak.outcome
    try:
        soak.set_up()
        soak.run(minutes)
    except (OSError, ServerFailure) as error:
        outcome.findings.append(("no recovery", str(error)))
    outcome.logs |= logs_of(stage)
    if crashes := count_crashes(stage, outcome.logs):
        outcome.findings.append(("crashes", str(crashes)))
    return outcome
