"""What is compared, and when a figure is clearly worse. A new measure is a row in `MEASURES`."""

from collections.abc import Callable
from dataclasses import dataclass

from clients import Searcher, Workers
from data import MB, STRING
from events import Deletion
from scenario import Scenario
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


def _stock_does_the_same_work(ours: Outcome, theirs: Outcome) -> bool:
    """A server that has evicted most of its keys has little left to save. Unfinished work has no known time."""
    return theirs.is_background_finished and _keys_lost(theirs) < _keys_lost(ours) + 50


MEASURES = [
    Measure(
        "keys lost at the lowest point", "%", _keys_lost, ratio=2, margin=15, is_quick=True, is_fair=_is_loss_measurable
    ),
    Measure("keys evicted", "%", _keys_evicted, ratio=2, margin=15, is_quick=True),
    Measure("memory at the start", "MB", lambda o: o.memory_before_bytes / MB, ratio=1.25, margin=10),
    Measure("peak memory", "MB", lambda o: o.peak_memory_bytes / MB, ratio=1.25, margin=16),
    Measure("additional memory", "MB", _additional_memory, ratio=1.5, margin=16, normal_growth=GROWTH),
    Measure("memory at the end", "MB", lambda o: o.memory_after_bytes / MB, ratio=1.5, margin=16),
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


@dataclass(frozen=True)
class Accepted:
    """A difference that the manual names with its reason. It is printed, but is no finding."""

    measure: str
    applies: Callable[[Scenario], bool]
    # The page and heading, as in `docs/memory.md#defragmentation`.
    manual: str


def _has_long_strings(scenario: Scenario) -> bool:
    return scenario.data.type is STRING and scenario.data.layout.has_few_keys


def _recreates_long_strings(scenario: Scenario) -> bool:
    return _has_long_strings(scenario) and scenario.has(Deletion)


LONG_STRINGS = "docs/memory.md#long-strings"
COSTS_OF_AN_INDEX = ["memory at the start", "peak memory", "additional memory", "memory at the end", "CPU time"]
ACCEPTED = [
    *(Accepted(cost, lambda s: s.has(Searcher), "docs/search.md#memory") for cost in COSTS_OF_AN_INDEX),
    Accepted("memory at the start", _has_long_strings, LONG_STRINGS),
    Accepted("peak memory", _has_long_strings, LONG_STRINGS),
    Accepted("additional memory", _recreates_long_strings, LONG_STRINGS),
    Accepted("CPU time", _recreates_long_strings, LONG_STRINGS),
    Accepted("keys evicted", lambda s: s.has(Workers), "docs/internals/testing.md#comparison-under-pressure"),
]
