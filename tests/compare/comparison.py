"""Runs a scenario on both servers until each difference is confirmed or gone."""

from collections.abc import Generator
from dataclasses import dataclass, field

import trial
from harness.waiting import ServerFailure
from measures import ACCEPTED, GROWTH, MEASURES, Measure, errors_of
from program import Program
from scenario import Scenario
from stage import HANG_SECONDS
from trial import Outcome

# How long a stock server may take for a scenario. What is unfinished then, counts as an error.
PATIENCE_SECONDS = 15


class NoReference(Exception):
    """The scenario does not run on the stock server."""


# The title of each comparison, with the names of its findings.
Results = Generator[tuple[str, list[str] | NoReference], None, None]


@dataclass(frozen=True)
class Difference:
    measure: str
    figures: str
    # Where the manual names it, if it is accepted.
    manual: str | None = None


@dataclass(frozen=True)
class Pair:
    """Two runs right after each other, so that the machine is about equally busy."""

    ours: Outcome
    theirs: Outcome

    def is_worse(self, measure: Measure) -> bool:
        return measure.is_worse(measure.of(self.ours), measure.of(self.theirs))

    def grows_faster(self, measure: Measure, small: "Pair") -> bool:
        of = measure.of
        return measure.grows_faster((of(small.ours), of(self.ours)), (of(small.theirs), of(self.theirs)))


@dataclass
class Comparison:
    scenario: Scenario
    ours: Program
    theirs: Program
    size: int
    is_quick: bool
    # One pair for each round. Small ones are run only as long as they can show something.
    large: list[Pair] = field(default_factory=list)
    small: list[Pair] = field(default_factory=list)

    def run(self, rounds: int) -> list[Difference]:
        """Returns the differences that each round has shown."""
        differences: list[Difference] = []
        for _ in range(rounds):
            try:
                self.large.append(self._run_pair(self.size))
                if not self.is_quick and any(map(self._needs_small_size, MEASURES)):
                    self.small.append(self._run_pair(self.size // GROWTH))
            except ServerFailure as failure:
                # A crash is no noise.
                return [Difference("failure", str(failure))]
            differences = [difference for measure in self.measures() if (difference := self._judge(measure))]
            if all(difference.manual for difference in differences):
                break
        return differences

    def measures(self) -> list[Measure]:
        kinds = sorted({kind for pair in self.large for kind in pair.ours.errors + pair.theirs.errors})
        return [measure for measure in [*map(errors_of, kinds), *MEASURES] if measure.is_quick or not self.is_quick]

    def figures(self, measure: Measure, pairs: list[Pair]) -> str:
        def side(program: Program, outcomes: list[Outcome]) -> str:
            numbers = ", ".join(f"{round(measure.of(outcome), 2):g}" for outcome in outcomes)
            return f"{program.name} {numbers} {measure.unit}".strip()

        return f"{side(self.ours, [p.ours for p in pairs])}; {side(self.theirs, [p.theirs for p in pairs])}"

    def _run_pair(self, size: int) -> Pair:
        try:
            theirs = trial.run(self.theirs, self.scenario, size, HANG_SECONDS if self.is_quick else PATIENCE_SECONDS)
        except ServerFailure as failure:
            raise NoReference(f"{self.theirs.name}: {failure}") from failure
        # Long enough for each measure to become clearly worse.
        patience_seconds = HANG_SECONDS if self.is_quick else 2.5 * theirs.seconds + 2
        return Pair(trial.run(self.ours, self.scenario, size, patience_seconds), theirs)

    def _is_always_worse(self, measure: Measure) -> bool:
        return all(pair.is_worse(measure) for pair in self.large)

    def _always_grows_faster(self, measure: Measure) -> bool:
        return all(large.grows_faster(measure, small) for large, small in zip(self.large, self.small, strict=False))

    def _needs_small_size(self, measure: Measure) -> bool:
        has_all_earlier_rounds = len(self.small) == len(self.large) - 1
        is_large_enough = measure.may_grow_faster(measure.of(self.large[-1].ours))
        return has_all_earlier_rounds and is_large_enough and self._always_grows_faster(measure)

    def _judge(self, measure: Measure) -> Difference | None:
        if not all(measure.is_fair(pair.ours, pair.theirs) for pair in self.large):
            return None
        rows = (row for row in ACCEPTED if row.measure == measure.name and row.applies(self.scenario))
        manual, figures = next((row.manual for row in rows), None), self.figures(measure, self.large)
        if len(self.small) == len(self.large) and self._always_grows_faster(measure):
            figures += f". At a tenth of the size: {self.figures(measure, self.small)}"
            also = " and its growth" if self._is_always_worse(measure) else ", only its growth"
            return Difference(measure.name + also, figures, manual)
        return Difference(measure.name, figures, manual) if self._is_always_worse(measure) else None
