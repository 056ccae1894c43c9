"""Runs a scenario on both servers until each difference is confirmed or gone."""

import math
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import cached_property, partial

import trial
from events import Deletion
from harness.waiting import PATIENCE_SECONDS, ServerFailure
from measures import ALLOWANCES, GROWTH, MEASURES, Measure, errors_of, measure_of
from program import Program
from scenario import Scenario
from trial import Outcome

# How long a stock server may take for a scenario. What is unfinished then, counts as an error.
STOCK_SECONDS = 15


class NoReference(Exception):
    """The scenario does not run on the stock server."""


# The title of each comparison, with the names of its findings.
Results = Generator[tuple[str, list[str] | NoReference], None, None]


@dataclass(frozen=True)
class Difference:
    measure: str
    figures: str
    # The bound and the reason, if it is within an allowance.
    allowance: str | None = None


@dataclass(frozen=True)
class Pair:
    """Two runs right after each other, so that the machine is about equally busy."""

    ours: Outcome
    theirs: Outcome

    def grows_faster(self, measure: Measure, small: "Pair", allowed: float) -> bool:
        of = measure.of
        return measure.grows_faster((of(small.ours), of(self.ours) - allowed), (of(small.theirs), of(self.theirs)))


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
        """Returns the differences that each round has shown, and the losses that one has shown."""
        differences: list[Difference] = []
        for _ in range(rounds):
            try:
                self.large.append(self._run_pair(self.size))
                if not self.is_quick and any(map(self._needs_small_size, MEASURES)):
                    self.small.append(self._run_pair(self.size // GROWTH))
                differences = [difference for measure in self.measures() if (difference := self._judge(measure))]
            except ServerFailure as failure:
                # A crash is no noise.
                return [Difference("failure", str(failure))]
            if all(difference.allowance for difference in differences):
                break
        return differences

    def measures(self) -> list[Measure]:
        kinds = sorted({kind for pair in self.large for kind in pair.ours.errors + pair.theirs.errors})
        figures = {key: None for pair in self.large for key in pair.ours.figures}
        measures = [*map(errors_of, kinds), *MEASURES, *(measure_of(*key) for key in figures)]
        return [measure for measure in measures if measure.is_quick or not self.is_quick]

    def figures(self, measure: Measure, pairs: list[Pair]) -> str:
        def side(program: Program, outcomes: list[Outcome]) -> str:
            numbers = ", ".join(f"{round(measure.of(outcome), 2):g}" for outcome in outcomes)
            return f"{program.name} {numbers} {measure.unit}".strip()

        return f"{side(self.ours, [p.ours for p in pairs])}; {side(self.theirs, [p.theirs for p in pairs])}"

    def _run_pair(self, size: int) -> Pair:
        run = partial(trial.run, scenario=self.scenario, size=size, has_totals=size == self.size and not self.is_quick)
        with ThreadPoolExecutor() as pool:
            # Where no time is judged, both run at once.
            ours = pool.submit(run, self.ours, patience_seconds=PATIENCE_SECONDS) if self.is_quick else None
            try:
                theirs = run(self.theirs, patience_seconds=PATIENCE_SECONDS if self.is_quick else STOCK_SECONDS)
            except ServerFailure as failure:
                raise NoReference(f"{self.theirs.name}: {failure}") from failure
        # Long enough for each measure to become clearly worse.
        return Pair(ours.result() if ours else run(self.ours, patience_seconds=2.5 * theirs.seconds + 2), theirs)

    @cached_property
    def _with_room_for_backlog(self) -> Outcome | None:
        """A backlog displaces more keys the better they are packed, so Balas may use for it what it has saved."""
        ours, theirs = self.large[-1].ours, self.large[-1].theirs
        spare_bytes = min(ours.backlog_growth_bytes, theirs.maxmemory_bytes - ours.maxmemory_bytes)
        if spare_bytes <= 0 or theirs.backlog_growth_bytes <= 0:
            return None
        return trial.run(self.ours, self.scenario, self.size, PATIENCE_SECONDS, False, spare_bytes)

    def _is_worse(self, measure: Measure, allowed: float) -> bool:
        fair = [pair for pair in self.large if measure.is_fair(pair.ours, pair.theirs)]
        ours = [measure.of(pair.ours) - allowed for pair in fair]
        theirs = [measure.of(pair.theirs) for pair in self.large]
        if measure.is_loss:
            worst = max((figure for figure in theirs if not math.isnan(figure)), default=0)
            return any(measure.is_worse(figure, worst) for figure in ours)
        return len(fair) == len(self.large) and all(map(measure.is_worse, ours, theirs))

    def _always_grows_faster(self, measure: Measure, allowed: float = 0) -> bool:
        return all(
            measure.is_fair(large.ours, large.theirs) and large.grows_faster(measure, small, allowed)
            for large, small in zip(self.large, self.small, strict=False)
        )

    def _needs_small_size(self, measure: Measure) -> bool:
        has_all_earlier_rounds = len(self.small) == len(self.large) - 1
        is_large_enough = measure.may_grow_faster(measure.of(self.large[-1].ours))
        return has_all_earlier_rounds and is_large_enough and self._always_grows_faster(measure)

    def _judge(self, measure: Measure) -> Difference | None:
        rows = [row for row in ALLOWANCES if measure.name in row.measures and row.applies(self.scenario)]
        allowed = sum(row.bound(self.scenario.data.times(self.size)) for row in rows)
        causes = [row.reason for row in rows]
        if measure.name == "keys evicted" and self.scenario.has(Deletion):
            first = self.large[0]
            allowed += max(0, 100 * first.theirs.memory_before_bytes / first.ours.memory_before_bytes - 100)
            causes.append("stock has a higher `maxmemory` for the same data, and the deletion makes that free")
        if measure.is_loss and measure in MEASURES and self._is_worse(measure, allowed) and self._with_room_for_backlog:
            worst = max(measure.of(pair.ours) for pair in self.large)
            allowed += max(0, worst - measure.of(self._with_room_for_backlog))
            causes.append("a run kept these keys with room for the new backlog, within the `maxmemory` of stock")
        reasons = f"up to {allowed:.3g} {measure.unit} more, because {' and '.join(causes)}"
        return self._difference(measure, allowed, None) or self._difference(measure, 0, reasons)

    def _difference(self, measure: Measure, allowed: float, allowance: str | None) -> Difference | None:
        figures, is_worse = self.figures(measure, self.large), self._is_worse(measure, allowed)
        if len(self.small) == len(self.large) and self._always_grows_faster(measure, allowed):
            figures += f". At a tenth of the size: {self.figures(measure, self.small)}"
            return Difference(
                measure.name + (" and its growth" if is_worse else ", only its growth"), figures, allowance
            )
        return Difference(measure.name, figures, allowance) if is_worse else None
