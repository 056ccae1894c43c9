"""What is compared, and when a figure is clearly worse. A new measure is a row in `MEASURES`."""

import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from clients import WRITERS, HotKeys, Searcher
from data import MB, Data
from scenario import Scenario
from stage import Figure
from trial import Outcome

GROWTH = 10


@dataclass(frozen=True)
class Measure:
    """A cost. It is clearly worse if it is more than `ratio` times that of stock, and more than `margin` above it."""

    name: str
    unit: str
    of: Callable[[Outcome], float]
    ratio: float
    margin: float
    # Whether `--quick` judges it: it depends neither on the speed of the machine nor on that of the build.
    is_quick: bool = False
    # Whether it counts lost data. One round is then enough, unless a round of stock shows the same.
    is_loss: bool = False
    # By this factor it may grow at `GROWTH` times the size, whatever stock does. With None, growth is not judged.
    normal_growth: float | None = None
    # Whether the outcomes of Balas and of stock can be compared by it.
    is_fair: Callable[[Outcome, Outcome], bool] = lambda _ours, _theirs: True

    def is_worse(self, ours: float, theirs: float) -> bool:
        return ours > self.ratio * theirs and ours > theirs + self.margin

    def may_grow_faster(self, ours: float) -> bool:
        """Returns whether a run at the small size is worth its time, after this figure at the large size."""
        return self.grows_faster((0, ours), (0, 0))

    def grows_faster(self, ours: tuple[float, float], theirs: tuple[float, float]) -> bool:
        """Takes the figures of each side at the small and the large size."""
        if self.normal_growth is None:
            return False
        # Smaller figures are mostly noise.
        floor = self.margin / GROWTH
        expected_growth = max(self.normal_growth, theirs[1] / max(theirs[0], floor))
        return self.is_worse(ours[1], max(ours[0], floor) * expected_growth)


def _keys_lost(outcome: Outcome) -> float:
    return 100 * (1 - outcome.fewest_keys / max(1, outcome.keys_before))


def _keys_evicted(outcome: Outcome) -> float:
    """Also shows the loss of keys that a writer creates again."""
    return 100 * outcome.evicted_keys / max(1, outcome.keys_before)


def _additional_memory(outcome: Outcome) -> float:
    return (outcome.peak_memory_bytes - outcome.memory_before_bytes) / MB


def _is_loss_measurable(ours: Outcome, theirs: Outcome) -> bool:
    """If both evict a single key, the count misses it on the server where a writer creates it again at once."""
    return not ours.evicted_keys == theirs.evicted_keys == 1


def _stock_keeps_as_much(ours: Outcome, theirs: Outcome) -> bool:
    """The eviction of one huge key loses more than that of thousands of small ones."""
    return theirs.emptied_percent < ours.emptied_percent + 25


def _stock_does_the_same_work(ours: Outcome, theirs: Outcome) -> bool:
    """A server that has evicted most of its keys has little left to save. Unfinished work has no known time."""
    return theirs.is_background_finished and _keys_lost(theirs) < _keys_lost(ours) + 50


MEASURES = [
    Measure(
        "keys lost at the lowest point",
        "%",
        _keys_lost,
        ratio=2,
        margin=15,
        is_quick=True,
        is_loss=True,
        is_fair=_is_loss_measurable,
    ),
    Measure(
        "keys evicted",
        "%",
        _keys_evicted,
        ratio=2,
        margin=15,
        is_quick=True,
        is_loss=True,
        is_fair=_stock_keeps_as_much,
    ),
    Measure("memory at the start", "MB", lambda o: o.memory_before_bytes / MB, ratio=1.25, margin=10),
    Measure("peak memory", "MB", lambda o: o.peak_memory_bytes / MB, ratio=1.25, margin=16),
    Measure("additional memory", "MB", _additional_memory, ratio=1.5, margin=16, normal_growth=GROWTH),
    Measure(
        "memory at the end",
        "MB",
        lambda o: o.memory_after_bytes / MB,
        ratio=1.5,
        margin=16,
        is_fair=_stock_keeps_as_much,
    ),
    Measure("longest wait", "ms", lambda o: 1000 * o.longest_wait_seconds, ratio=3, margin=60, normal_growth=1),
    Measure("CPU time", "s", lambda o: o.cpu_seconds, ratio=1.75, margin=0.3, normal_growth=GROWTH),
    Measure(
        "background work",
        "s",
        lambda o: o.background_seconds,
        ratio=2,
        margin=1.5,
        normal_growth=GROWTH,
        is_fair=_stock_does_the_same_work,
    ),
]


def errors_of(kind: str) -> Measure:
    return Measure(f"errors ({kind})", "", lambda o: o.errors[kind], ratio=3, margin=0, is_quick=True)


_loss = partial(Measure, unit="", ratio=1, margin=0, is_quick=True, is_loss=True)
# The name of each figure, and its measure.
FIGURES = {
    Figure.CALL_TIME: ("CPU time of a call", partial(Measure, unit="ms", ratio=3, margin=1)),
    Figure.REFUSAL: ("refused", partial(Measure, unit="", ratio=1, margin=0)),
    Figure.COUNTED_USE: ("counts as a use of the key", partial(Measure, unit="", ratio=1, margin=0)),
    Figure.UNCOUNTED_USE: ("counts as no use of the key", partial(Measure, unit="", ratio=1, margin=0)),
    Figure.LOST_KEYS: ("keys lost", _loss),
    Figure.LOST_MESSAGES: ("messages lost", _loss),
    Figure.REPEATED_MESSAGES: ("messages repeated", _loss),
    Figure.FILES: ("size of files", partial(Measure, unit="MB", ratio=1.25, margin=1, is_quick=True)),
    Figure.MISSES: ("misses", partial(Measure, unit="%", ratio=1.25, margin=10)),
    Figure.BACKLOG: ("backlog", partial(Measure, unit="%", ratio=2, margin=10)),
    Figure.USED_MEMORY: ("used memory", partial(Measure, unit="MB", ratio=1.25, margin=4)),
}


def measure_of(figure: Figure, subject: str) -> Measure:
    name, measure = FIGURES[figure]

    def is_fair(ours: Outcome, theirs: Outcome) -> bool:
        """A server that has evicted or refused more, or has not got through its writes, has less to store."""
        stock_has_less = _keys_evicted(theirs) > _keys_evicted(ours) + 10 or theirs.errors["OOM"] > ours.errors["OOM"]
        stock_has_less |= any(kind.endswith("is unfinished") for kind in theirs.errors - ours.errors)
        stock_has_less |= not _stock_keeps_as_much(ours, theirs)
        return not (figure in (Figure.FILES, Figure.USED_MEMORY) and stock_has_less)

    # No comparison with NaN is true, so a round without the figure shows nothing.
    return measure(f"{name} ({subject})", of=lambda o: o.figures.get((figure, subject), math.nan), is_fair=is_fair)


@dataclass(frozen=True)
class Allowance:
    """A known cost of Balas. It is subtracted before a figure is judged, so anything beyond it is a finding."""

    measures: tuple[str, ...]
    applies: Callable[[Scenario], bool]
    # In the unit of the measures, from the data at its real size.
    bound: Callable[[Data], float]
    reason: str


def _indexed_mb(data: Data) -> float:
    """Returns the size of the indexed field and the name of all keys, with 80 bytes for each key."""
    return data.layout.keys * (data.layout.element_bytes + len(data.key_prefix) + 80) / MB


ALLOWANCES = [
    Allowance(
        ("memory at the start", "peak memory", "memory at the end", "used memory (growth after the clients have left)"),
        lambda scenario: scenario.has(Searcher),
        lambda data: 6 * _indexed_mb(data),
        "only Balas has an index",
    ),
    Allowance(
        ("additional memory",),
        lambda scenario: scenario.has(Searcher) and scenario.has(*WRITERS, HotKeys),
        lambda data: 3 * _indexed_mb(data),
        "only Balas indexes what is written, which is up to half of the data",
    ),
    Allowance(
        ("CPU time",),
        lambda scenario: scenario.has(Searcher),
        lambda data: 0.15 * _indexed_mb(data),
        "only Balas indexes and searches",
    ),
]
