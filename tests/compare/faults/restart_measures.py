"""What is compared after a full restart."""

import math
from collections.abc import Callable
from dataclasses import replace

from faults.deployment import MASTER_NAME, Deployment, Persistence
from faults.full_restart import LAST_WRITES, FullRestart
from faults.measures import (
    CRASHES,
    DIFFERING_REPLICAS,
    DISCARDED_WRITES,
    IN_FLIGHT,
    LOST_OLD_KEYS,
    NO_RECOVERY,
    TWO_MASTERS,
    Measure,
    if_comparable,
    lost_writes,
)
from faults.outcome import Outcome
from faults.writer import INTERVAL_SECONDS

# A master has this time to notice a replica that has started after it.
NOTICE_SECONDS = 1.5
# The gaps of a schedule do not include the time that the hosts need to exit and to start.
SLACK_SECONDS = 1


def _as_stock(figure: Callable[[Outcome], float]) -> Callable[[Outcome, Outcome], float]:
    return if_comparable(lambda _, theirs: figure(theirs))


def _lost_last_writes(outcome: Outcome) -> int:
    """Counts only the last writes before the first stop, of which both sides have acknowledged equally many."""
    counts = []
    for shard in outcome.shards.values():
        earlier = [write for write in shard.writes if write.acknowledged < outcome.restart.first_stop]
        counts.append(len(set(earlier[-LAST_WRITES:]).intersection(shard.lost_writes())))
    return sum(counts)


def _undone_changes(outcome: Outcome) -> int:
    return len(outcome.undone_changes)


def _undone_persisted_changes(outcome: Outcome) -> int:
    return sum(outcome.shards[MASTER_NAME].keeps(change.host, change.sent) for change in outcome.undone_changes)


def _data_measures(persistence: Persistence) -> list[Measure]:
    undone = "deleted keys or old values are back"
    if persistence is Persistence.NONE:
        # A cache is right to come back empty, even if stock loads a file.
        return [Measure(undone, "", _undone_changes, 1.5, IN_FLIGHT, _as_stock(_undone_changes))]
    return [
        Measure(undone, "", _undone_persisted_changes, 1.5, IN_FLIGHT, _as_stock(lost_writes)),
        Measure("writes lost", "", _lost_last_writes, 1, 10, _as_stock(_lost_last_writes)),
        LOST_OLD_KEYS,
    ]


def _emptied_master_wins(master: str) -> Measure:
    def of(outcome: Outcome) -> bool:
        """Whether the old keys are lost, although a replica that had saved them answered before the first write."""
        shard, record = outcome.shards[MASTER_NAME], outcome.restart
        moments = (write.acknowledged for write in shard.writes if write.sent > record.started[write.host])
        first_write = min(moments, default=math.inf)
        in_time = max(min(record.started[master], first_write), first_write - NOTICE_SECONDS)
        intact = [host for host in shard.data_losses if shard.keeps(host, record.first_stop)]
        return shard.lost_old_keys() > 0 and any(record.answered.get(host, math.inf) < in_time for host in intact)

    return Measure("an emptied master wins", "", of, justified=lambda _ours, _theirs: 0)


def _time_without_writes(timeout_seconds: int) -> Measure:
    def of(outcome: Outcome) -> float:
        return max(shard.seconds_without_writes(outcome.restart.end) for shard in outcome.shards.values())

    def justified(ours: Outcome, theirs: Outcome) -> float:
        """It may take a failover to save the data that stock loses."""
        saves_data = _lost_last_writes(theirs) > _lost_last_writes(ours) + IN_FLIGHT
        saves_data |= LOST_OLD_KEYS.of(theirs) > LOST_OLD_KEYS.of(ours)
        discards = max(0, DISCARDED_WRITES.of(theirs) - DISCARDED_WRITES.of(ours))
        return of(theirs) + saves_data * timeout_seconds + discards * INTERVAL_SECONDS

    name = "time without writes after the last start"
    return Measure(name, "s", of, 1.3, 3, if_comparable(justified), is_quick=False, needs_each_round=True)


def _masters_stay_down(deployment: Deployment) -> Measure:
    def allowance(outcome: Outcome) -> str | None:
        """Says why it would not be safe for them to serve."""
        if not outcome.restart.names_missing_nodes:
            return None
        if outcome.restart.promoted:
            return "a replica was promoted"
        return "a promotion may be forgotten" if deployment.resets_sentinel_config else None

    name = "the former masters stay down"
    return Measure(name, "", lambda ours: ours.restart.masters_stayed_down, needs_each_round=True, allowance=allowance)


def restart_measures(deployment: Deployment, restart: FullRestart, is_balas: bool) -> list[Measure]:
    # If a timeout can pass, chance decides whether stock fails over, and to which replica.
    depends_on_chance = restart.longest_absence + SLACK_SECONDS > deployment.timeout_seconds
    of_data = [TWO_MASTERS, DISCARDED_WRITES, *_data_measures(deployment.persistence)]
    return [
        CRASHES,
        DIFFERING_REPLICAS,
        NO_RECOVERY,
        *(replace(measure, needs_each_round=depends_on_chance) for measure in of_data),
        *([_emptied_master_wins(restart.host)] if restart.empties_master and is_balas else []),
        *([_masters_stay_down(deployment)] if restart.late_starts else []),
        _time_without_writes(deployment.timeout_seconds),
    ]
