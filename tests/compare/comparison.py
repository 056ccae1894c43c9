"""Runs a scenario on both servers until each difference is confirmed or gone."""

from collections import defaultdict
from dataclasses import dataclass

import trial
from connection import ServerFailure
from measures import ACCEPTED, GROWTH, MEASURES, Measure, errors_of
from scenario import Scenario
from server import Program
from stage import HANG_SECONDS
from trial import Outcome

STOCK_PATIENCE_SECONDS = 15


class NoReference(Exception):
    """The scenario does not run on the stock server."""


@dataclass(frozen=True)
class Difference:
    measure: str
    figures: str
    # Where the manual names it, if it is accepted.
    manual: str | None = None


@dataclass(frozen=True)
class Comparison:
    scenario: Scenario
    ours: Program
    theirs: Program
    size: int
    is_quick: bool

    def differences(self, rounds: int) -> tuple[list[Difference], list[str]]:
        """Returns where our best run is clearly worse than the worst one of stock, and all figures."""
        runs = Runs(self)
        for _ in range(rounds):
            try:
                for size in [self.size] if self.is_quick else [self.size, self.size // GROWTH]:
                    runs.add(size)
            except ServerFailure as failure:
                # A crash is no noise.
                return [Difference("failure", str(failure))], []
            if not any(difference.manual is None for difference in runs.differences()):
                break
        return runs.differences(), [f"{measure.name}: {runs.figures(measure)}" for measure in runs.measures()]


class Runs:
    """The outcomes of both sides, by size."""

    def __init__(self, comparison: Comparison) -> None:
        self.comparison = comparison
        self.ours: dict[int, list[Outcome]] = defaultdict(list)
        self.theirs: dict[int, list[Outcome]] = defaultdict(list)

    def add(self, size: int) -> None:
        comparison = self.comparison
        patience: float = HANG_SECONDS if comparison.is_quick else STOCK_PATIENCE_SECONDS
        try:
            reference = trial.run(comparison.theirs, comparison.scenario, size, patience)
        except ServerFailure as failure:
            raise NoReference(f"{comparison.theirs.name}: {failure}") from failure
        if not comparison.is_quick:
            # Enough for each measure to become clearly worse.
            patience = 2.5 * reference.seconds + 2
        self.theirs[size].append(reference)
        self.ours[size].append(trial.run(comparison.ours, comparison.scenario, size, patience))

    def measures(self) -> list[Measure]:
        size = self.comparison.size
        kinds = sorted({kind for outcome in self.ours[size] + self.theirs[size] for kind in outcome.errors})
        measures = [*map(errors_of, kinds), *MEASURES]
        return [measure for measure in measures if measure.is_quick or not self.comparison.is_quick]

    def figures(self, measure: Measure, size: int | None = None) -> str:
        def side(program: Program, outcomes: list[Outcome]) -> str:
            numbers = ", ".join(f"{round(measure.of(outcome), 2):g}" for outcome in outcomes)
            return f"{program.name} {numbers} {measure.unit}".strip()

        size = size or self.comparison.size
        return f"{side(self.comparison.ours, self.ours[size])}; {side(self.comparison.theirs, self.theirs[size])}"

    def differences(self) -> list[Difference]:
        return [difference for measure in self.measures() if (difference := self._judge(measure))]

    def _judge(self, measure: Measure) -> Difference | None:
        scenario, large, small = self.comparison.scenario, self.comparison.size, self.comparison.size // GROWTH
        manual = next((row.manual for row in ACCEPTED if row.measure == measure.name and row.applies(scenario)), None)
        ours, theirs = min(map(measure.of, self.ours[large])), max(map(measure.of, self.theirs[large]))
        if measure.is_worse(ours, theirs):
            return Difference(measure.name, self.figures(measure), manual)
        if self.comparison.is_quick:
            return None
        ours_small, theirs_small = max(map(measure.of, self.ours[small])), min(map(measure.of, self.theirs[small]))
        if measure.grows_faster((ours_small, ours), (theirs_small, theirs)):
            figures = f"{self.figures(measure)}. At a tenth of the size: {self.figures(measure, small)}"
            return Difference(f"growth of {measure.name}", figures, manual)
        return None
