"""Deployments on up to three machines, whose configuration has no more than they need in order to run."""

from dataclasses import dataclass, replace

from faults.deployment import (
    MASTER_NAME,
    QUORUM,
    SENTINELS,
    Deployment,
    Persistence,
    Shard,
    address_of,
    is_sentinel,
    machine_of,
    port_of,
)

MACHINES = ("m0", "m1", "m2")


@dataclass(frozen=True)
class Machines(Deployment):
    # These two describe defaults. No directive sets them.
    timeout_seconds: int = 30
    persistence: Persistence = Persistence.EVERYSEC
    disk_bytes: int = 1 << 30
    records_syncs: bool = True
    has_sentinels: bool = False

    @property
    def shards(self) -> list[Shard]:
        """Each master has its own machine, and its replicas have the next ones."""

        def place(shard: Shard, first: int) -> Shard:
            machines = MACHINES[first:] + MACHINES[:first]
            return replace(shard, hosts=tuple(map("@".join, zip(shard.hosts, machines, strict=False))))

        return [place(shard, first) for first, shard in enumerate(super().shards)]

    @property
    def sentinels(self) -> list[str]:
        placed = list(map("@".join, zip(SENTINELS, MACHINES, strict=True)))
        return placed[1 + self.replicas :] if self.is_group else placed if self.has_sentinels else []

    def config(self, host: str) -> list[str]:
        if self.is_group:
            return ["protected-mode no", *self._group_config(), *self.directives]
        lines, master = [f"port {port_of(host)}", "protected-mode no"], self.masters[0]
        if is_sentinel(host):
            return [*lines, f"sentinel monitor {MASTER_NAME} {address_of(master)} {port_of(master)} {QUORUM}"]
        if self.is_cluster:
            lines += ["cluster-enabled yes"]
        elif host != master:
            lines += [f"replicaof {address_of(master)} {port_of(master)}"]
        return [*lines, *self.directives]

    def describe(self, mixed_program: str) -> str:
        return "; ".join([f"{self.kind}: {' '.join(sorted(self.hosts, key=machine_of))}", *self.directives])


CLUSTER = Machines(is_cluster=True, replicas=1, timeout_seconds=15)
SENTINEL_GROUP = Machines(is_cluster=False, replicas=1, has_sentinels=True)
GROUP = Machines(is_cluster=False, replicas=2, timeout_seconds=5, is_group=True)
GROUP_WITH_WITNESS = replace(GROUP, replicas=1)
PAIR = Machines(is_cluster=False, replicas=1)
