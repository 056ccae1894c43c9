"""Adds to `lossless/trial.py` the operator's work around a power failure, and the losses that the manual excepts."""

from faults import administration
from faults.client import ask
from faults.deployment import Shard, machine_of
from faults.process_faults import End, Restart, Return
from faults.schedule import Fault
from faults.stage import Stage
from faults.writer import Write
from harness.waiting import require, wait_until_passes
from lossless.catalog import KINDS, Failure
from lossless.runner import Mode
from lossless.trial import Round, Trial
from machines import catalog
from machines.power_failure import Files, PowerFailure


def _name_of(fault: Fault) -> str:
    if isinstance(fault, PowerFailure):
        return f"power failure, back {fault.files.value}"
    if not isinstance(fault, Restart):
        return KINDS[type(fault)]
    if fault.returns is not Return.WITH_FILES:
        return f"{fault.end.value}, back {fault.returns.value}"
    is_quick = fault.end is End.KILL and fault.seconds <= catalog.RESTART_SECONDS
    return f"{fault.end.value}, back within {catalog.RESTART_SECONDS} s" if is_quick else fault.end.value


def _spread_masters(stage: Stage) -> dict[Shard, str]:
    """Returns the masters if each has its own machine. Otherwise, starts failovers to the first masters."""
    masters = administration.check(stage)
    are_spread = len(set(map(machine_of, masters.values()))) == len(masters)
    for host in () if are_spread else sorted(set(stage.deployment.masters) - set(masters.values())):
        stage.journal.note(f"{host} is told to take its role back")
        ask(host, "CLUSTER", "FAILOVER")
    require(are_spread, "two masters share a machine")
    return masters


class MachineTrial(Trial):
    def __init__(self, stage: Stage, awaits_protection: bool) -> None:
        super().__init__(stage, awaits_protection)
        self._round_start = 0.0
        # The acknowledged writes that the last check has found.
        self._kept: dict[Shard, list[Write]] = {}
        # Stock servers do not always sync nodes.conf, so the operator adds them again after any failure.
        for host in stage.hosts.values():
            host.has_lost_directory = not awaits_protection

    def run_round(self, failure: Failure) -> Round:
        is_emptied = any(isinstance(fault, PowerFailure) and fault.files is Files.NONE for fault in failure)
        may_lose_ids = is_emptied or not self._awaits_protection
        if self._stage.deployment.is_cluster and may_lose_ids:
            # Without a majority of its masters, a cluster would need `cluster recover`.
            self._wait_for_masters(_spread_masters)
        self._round_start = self._stage.journal.now()
        return super().run_round(failure)

    def _require_protection(self) -> None:
        if self._stage.deployment.is_cluster:
            administration.forget_old_nodes(self._stage)
        super()._require_protection()

    def _kind_of(self, failure: Failure) -> str:
        (fault,), deployment = failure, self._stage.deployment
        victim = "master" if fault.host in deployment.masters else "other member"
        return ", ".join([deployment.kind, *([victim] if deployment.is_group else []), _name_of(fault)])

    def _missing(self, shard: Shard, writes: list[Write]) -> list[Write]:
        """Also checks the writes of earlier rounds, because most of the unsynced data is theirs."""
        values: set[str] = set()

        def read() -> None:
            nonlocal values
            master = administration.master_of(self._stage, shard)
            values = set(administration.read_data(self._stage.deployment, shard, master)[1])
            # A former master may take its role back at any time.
            require(administration.master_of(self._stage, shard) == master, f"{master} has been replaced")

        wait_until_passes(read)
        expected = self._kept.get(shard, []) + writes
        self._kept[shard] = [write for write in expected if write.value in values]
        return [write for write in expected if write.value not in values]

    def _may_lose(self, write: Write) -> bool:
        """Whether a server under Sentinel has acknowledged the write after it booted without its data."""
        boots = self._stage.hosts[write.host].empty_boots
        has_sentinels = self._stage.deployment.kind == "sentinel"
        return has_sentinels and any(self._round_start < boot < write.acknowledged for boot in boots)


# Stock servers get the AOF, which Balas has by default.
MACHINES = Mode("--machines", catalog.QUICK, catalog.draw, catalog.FAILURES_PER_SEED, MachineTrial, ("appendonly yes",))
