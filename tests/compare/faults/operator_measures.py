"""What is judged after an operator's action. Balas promises more than stock here, so some bounds are fixed."""

from collections.abc import Callable

from faults.deployment import Deployment
from faults.measures import CRASHES, DIFFERING_REPLICAS, LOST_OLD_KEYS, NO_RECOVERY, Measure, lost_writes
from faults.operator_actions import Change, DirectoryChange, OperatorAction
from faults.outcome import Outcome

# Balas fails a write that it has held for so long.
HOLD_SECONDS = 5


def _never(name: str, of: Callable[[Outcome], float]) -> Measure:
    return Measure(name, "", of, justified=lambda _ours, _theirs: 0)


def _longest_wait(outcome: Outcome) -> float:
    return max(outcome.operator.waits, default=0)


def _discarded_restores(outcome: Outcome) -> int:
    record = outcome.operator
    return len(set(record.restored_masters).difference(record.holders, record.keepers))


def _is_harmed(outcome: Outcome) -> bool:
    return bool(outcome.disorder or LOST_OLD_KEYS.of(outcome) or lost_writes(outcome))


LONGEST_WAIT = Measure(
    "longest wait for a reply",
    "s",
    _longest_wait,
    margin=2,
    justified=lambda _, theirs: max(HOLD_SECONDS, _longest_wait(theirs)),
    is_quick=False,
)


def operator_measures(deployment: Deployment, action: OperatorAction, is_balas: bool) -> list[Measure]:
    rows = [CRASHES, DIFFERING_REPLICAS, NO_RECOVERY, LONGEST_WAIT]
    if not isinstance(action, DirectoryChange):
        # Clones often break a stock cluster, whose figures would then excuse anything.
        promises = [
            _never("hosts that send clients to a clone", lambda outcome: len(outcome.operator.misled)),
            _never("a clone harms the originals", _is_harmed),
        ]
    elif action.change is Change.EMPTY:
        rows += [LOST_OLD_KEYS]
        promises = []
    else:
        promises = [_never("restored files discarded", _discarded_restores)]
    if deployment.is_unused or (isinstance(action, DirectoryChange) and action.loads_slowly):
        hosts = deployment.shards[0].hosts
        promises += [_never("hosts without the dump", lambda outcome: len(hosts) - len(outcome.operator.holders))]
    return rows + promises if is_balas else rows
