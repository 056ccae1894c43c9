"""What is compared under faults, and when a figure is clearly worse. A new measure is a row in `measures`."""

from collections.abc import Callable
from dataclasses import dataclass

from faults.outcome import Outcome, ShardOutcome
from faults.schedule import Schedule
from faults.writer import INTERVAL_SECONDS

# The greatest margin where stock has lost nothing: the writes or messages that can be under way at a fault.
IN_FLIGHT = 3


@dataclass(frozen=True)
class Measure:
    """A cost. It is clearly worse if it is more than `ratio` times the bound, and more than `margin` above it."""

    name: str
    unit: str
    of: Callable[[Outcome], float]
    ratio: float = 1
    margin: float = 0
    # What the outcomes of Balas and of stock justify. By default, that is the figure of stock.
    justified: Callable[[Outcome, Outcome], float] | None = None
    # Whether `--quick` judges it: it depends neither on the speed of the machine nor on that of the build.
    is_quick: bool = True
    # Whether chance decides so much that each round must show it. Otherwise, one is enough.
    needs_each_round: bool = False
    # The reason why a worse figure in this outcome is no finding, if there is one.
    allowance: Callable[[Outcome], str | None] | None = None

    def bound(self, ours: Outcome, theirs: Outcome) -> float:
        return self.justified(ours, theirs) if self.justified else self.of(theirs)

    def is_worse(self, ours: float, bound: float) -> bool:
        return ours > self.ratio * bound and ours > bound + (self.margin if bound else min(self.margin, IN_FLIGHT))


def _total(figure: Callable[[ShardOutcome], float]) -> Callable[[Outcome], float]:
    return lambda outcome: sum(map(figure, outcome.shards.values()))


_lost_old_keys = _total(ShardOutcome.lost_old_keys)
lost_writes = _total(lambda shard: len(shard.lost_writes()))


def if_comparable(bound: Callable[[Outcome, Outcome], float]) -> Callable[[Outcome, Outcome], float]:
    """The data of stock says nothing if it has not recovered, or if only one side had a master for FLUSHALL."""

    def flushes(outcome: Outcome) -> list[tuple[bool, bool]]:
        return [(shard.may_have_flushed, bool(shard.flushed)) for shard in outcome.shards.values()]

    return lambda ours, theirs: (
        float("inf") if theirs.disorder or flushes(ours) != flushes(theirs) else bound(ours, theirs)
    )


def _justified_loss(ours: Outcome, theirs: Outcome) -> float:
    """Writes that stock has not even accepted may be lost with the data of their host."""
    more_seconds = sum(
        max(0, theirs.shards[name].seconds_without_writes() - shard.seconds_without_writes())
        for name, shard in ours.shards.items()
        if shard.lost_writes()
    )
    return lost_writes(theirs) + more_seconds / INTERVAL_SECONDS


def _time_without_writes(name: str, shards: list[str]) -> Measure:
    def of(outcome: Outcome) -> float:
        return max(outcome.shards[shard].seconds_without_writes() for shard in shards)

    def justified(ours: Outcome, theirs: Outcome) -> float:
        """To refuse a write is no worse than to acknowledge and lose it."""
        if theirs.disorder:
            return float("inf")
        return of(theirs) + max(0, lost_writes(theirs) - lost_writes(ours)) * INTERVAL_SECONDS

    return Measure(name, "s", of, ratio=1.3, margin=2, justified=justified, is_quick=False, needs_each_round=True)


_stock_loss = if_comparable(lambda _, theirs: lost_writes(theirs))

CRASHES = Measure("crashes", "", lambda outcome: outcome.crashes)
DIFFERING_REPLICAS = Measure("replicas that differ", "", _total(ShardOutcome.differing_replicas))
NO_RECOVERY = Measure("no recovery", "", lambda outcome: outcome.disorder is not None, needs_each_round=True)
TWO_MASTERS = Measure("two masters", "s", _total(ShardOutcome.seconds_with_two_masters), ratio=1.5, margin=0.2)
LOST_OLD_KEYS = Measure(
    "old keys lost", "", _lost_old_keys, justified=if_comparable(lambda _, theirs: _lost_old_keys(theirs))
)
DISCARDED_WRITES = Measure(
    "writes discarded", "", _total(lambda shard: len(shard.discarded_writes())), 1.5, 10, _stock_loss
)


def measures(schedule: Schedule) -> list[Measure]:
    shards = schedule.deployment.shards
    involved = [shard.name for shard in schedule.disturbed_shards]
    others = [shard.name for shard in shards if shard.name not in involved]
    return [
        CRASHES,
        DIFFERING_REPLICAS,
        NO_RECOVERY,
        TWO_MASTERS,
        LOST_OLD_KEYS,
        Measure("flushed keys are back", "", _total(ShardOutcome.returned_keys)),
        DISCARDED_WRITES,
        Measure("writes lost", "", lost_writes, 1.5, 20, if_comparable(_justified_loss)),
        Measure("messages repeated", "", lambda outcome: outcome.repeated_messages),
        Measure("messages missed", "", lambda outcome: outcome.missed_messages, 1.5, 20),
        Measure("removed Sentinels are back", "", lambda outcome: outcome.returned_sentinels),
        _time_without_writes("time without writes", involved),
        *([_time_without_writes("time without writes in other shards", others)] if others else []),
    ]
