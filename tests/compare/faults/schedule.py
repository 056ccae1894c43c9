"""A scenario: a deployment, and faults at fixed moments."""

from abc import ABC, abstractmethod
from dataclasses import dataclass
from random import Random

from faults.deployment import Deployment, Shard
from faults.stage import Stage


@dataclass(frozen=True)
class Fault(ABC):
    host: str
    seconds: float

    @classmethod
    def fits(cls, deployment: Deployment, host: str) -> bool:
        return True

    @classmethod
    def draw(cls, rng: Random, deployment: Deployment, host: str, seconds: float) -> "Fault":
        return cls(host, seconds)

    @abstractmethod
    def __str__(self) -> str: ...

    def prepare(self, stage: Stage) -> None:
        """Runs before the first fault, while the clients write."""
        return

    @abstractmethod
    def perform(self, stage: Stage) -> None:
        """Causes the fault, waits, and repairs it. Each fault has a thread of its own."""

    def observe(self, stage: Stage) -> None:
        """Runs at the end, when the deployment has recovered or its time for that is over."""
        return


@dataclass(frozen=True)
class Schedule:
    deployment: Deployment
    # Each with the second at which it begins.
    faults: tuple[tuple[float, Fault], ...]

    @property
    def disturbed_shards(self) -> list[Shard]:
        hosts, shards = {fault.host for _, fault in self.faults}, self.deployment.shards
        return [shard for shard in shards if hosts & set(shard.hosts) or len(shards) == 1]

    def describe(self, mixed_program: str) -> list[str]:
        faults = [f"at {moment:g} s: {fault}" for moment, fault in self.faults]
        return [self.deployment.describe(mixed_program), *faults]
