"""What a trial has observed, and the figures that follow from it."""

import itertools
from dataclasses import dataclass

from faults.administration import OLD_KEYS
from faults.history import Operation
from faults.operator_record import OperatorRecord
from faults.restart_record import RestartRecord
from faults.stage import Flushed
from faults.writer import Write

# The time between two acknowledgments counts as one without writes as far as it exceeds this.
GAP_SECONDS = 0.3


@dataclass(frozen=True)
class ShardOutcome:
    # In the order of their acknowledgments.
    writes: list[Write]
    # When the clients have stopped.
    end: float
    # The number of old keys and the values of the writers on each host, the master first. Empty without a recovery.
    data: list[tuple[int, list[str]]]
    # By host, see `Host.data_losses`.
    data_losses: dict[str, list[float]]
    may_have_flushed: bool
    flushed: Flushed | None
    # These two are empty unless a history is recorded.
    operations: list[Operation]
    # See `Membership.total_losses`.
    total_losses: list[float]

    def gaps(self, since: float = 0) -> list[float]:
        """Returns the times between acknowledgments, by default from the beginning of the schedule."""
        moments = [since, *(write.acknowledged for write in self.writes if write.acknowledged > since), self.end]
        return [later - earlier for earlier, later in itertools.pairwise(moments)]

    def seconds_without_writes(self, since: float = 0) -> float:
        return sum(max(0, gap - GAP_SECONDS) for gap in self.gaps(since))

    def seconds_with_two_masters(self) -> float:
        periods = [period for host in self.data_losses for period in self._periods_as_master(host)]
        return sum(max(0, min(a[1], b[1]) - max(a[0], b[0])) for a, b in itertools.combinations(periods, 2))

    def _periods_as_master(self, host: str) -> list[tuple[float, float]]:
        """Returns the periods in which the host has acknowledged each write at once. Delays only shorten them."""
        runs: list[list[Write]] = []
        for write in (write for write in self.writes if write.host == host):
            last = runs[-1][-1] if runs else None
            if last and write.number == last.number + 1 and write.acknowledged - last.acknowledged <= GAP_SECONDS:
                runs[-1].append(write)
            else:
                runs.append([write])
        return [(run[0].acknowledged, run[-1].sent) for run in runs]

    def differing_replicas(self) -> int:
        return sum(data != self.data[0] for data in self.data)

    def lost_old_keys(self) -> int:
        return OLD_KEYS - self.data[0][0] if self.data and not self.may_have_flushed else 0

    def returned_keys(self) -> int:
        """Returns the old keys that are back, although a host that has kept its data knew of FLUSHALL."""
        if not (self.data and self.flushed):
            return 0
        hosts = list(self.data_losses) if self.flushed.has_reached_all_replicas else [self.flushed.host]
        return self.data[0][0] if any(self.keeps(host, self.flushed.moment) for host in hosts) else 0

    def lost_writes(self) -> list[Write]:
        if not self.data or (self.may_have_flushed and not self.flushed):
            return []
        kept = set(self.data[0][1])
        since = self.flushed.moment if self.flushed else float("-inf")
        return [write for write in self.writes if write.sent > since and write.value not in kept]

    def discarded_writes(self) -> list[Write]:
        """Returns the lost writes that no fault has taken from the host that acknowledged them."""
        return [write for write in self.lost_writes() if self.keeps(write.host, write.sent)]

    def keeps(self, host: str, since: float) -> bool:
        return all(loss < since for loss in self.data_losses[host])


@dataclass(frozen=True)
class Outcome:
    shards: dict[str, ShardOutcome]
    # What is still not in order long after the last fault.
    disorder: str | None
    crashes: int
    # The journal and the log of each host, by file name.
    logs: dict[str, str]
    repeated_messages: int
    missed_messages: int
    # How many Sentinels know one that they were told to forget.
    returned_sentinels: int
    # These two are empty without a full restart.
    restart: RestartRecord
    undone_changes: list[Write]
    # Empty without an operator's action.
    operator: OperatorRecord
