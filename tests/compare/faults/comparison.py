"""Runs a schedule on both sides until each difference is confirmed or gone."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from comparison import Difference, NoReference
from faults import trial
from faults.measures import Measure, measures
from faults.outcome import Outcome
from faults.sandbox import NoStart, Order, Sandboxes


@dataclass
class Comparison:
    ours: Order
    theirs: Order
    is_quick: bool
    # The outcomes of both sides, for each round.
    rounds: list[tuple[Outcome, Outcome]] = field(default_factory=list)
    logs: dict[Path, str] = field(default_factory=dict)

    def run(self, sandboxes: Sandboxes, rounds: int) -> list[Difference]:
        """Returns the findings. After a loss, the further rounds give stock the chance to show the same."""
        for number in range(1, rounds + 1):
            with ThreadPoolExecutor() as pool:
                ours, theirs = pool.map(sandboxes.run, [partial(trial.run, side) for side in (self.ours, self.theirs)])
            for side, result in [("ours", ours), ("stock", theirs)]:
                self.logs |= {Path(f"{side}-{number}", name): text for name, text in result.logs.items()}
            if isinstance(theirs, NoStart):
                raise NoReference(f"{self.theirs.program.name}: {theirs.reason}")
            if isinstance(ours, NoStart):
                return [Difference("no start", ours.reason)]
            self.rounds.append((ours, theirs))
            if not any(map(self._is_finding, self.measures())):
                break
        return [Difference(row.name, self.figures(row)) for row in self.measures() if self._is_finding(row)]

    def measures(self) -> list[Measure]:
        return [measure for measure in measures(self.ours.schedule) if measure.is_quick or not self.is_quick]

    def unconfirmed(self) -> list[Measure]:
        """Returns the measures that are worse in some rounds than in any of stock. A race can cause that."""
        return [row for row in self.measures() if any(self._worse_rounds(row)) and not self._is_finding(row)]

    def figures(self, measure: Measure) -> str:
        def side(order: Order, outcomes: tuple[Outcome, ...]) -> str:
            numbers = ", ".join(f"{round(measure.of(outcome), 1):g}" for outcome in outcomes)
            return f"{order.program.name} {numbers} {measure.unit}".strip()

        ours, theirs = zip(*self.rounds, strict=True)
        bounds = ", ".join(f"{round(measure.bound(*outcomes), 1):g}" for outcomes in self.rounds)
        justified = f", which justifies {bounds}" if measure.justified else ""
        return f"{side(self.ours, ours)}; {side(self.theirs, theirs)}{justified}"

    def _worse_rounds(self, measure: Measure) -> list[bool]:
        """Compares each round with the worst one of stock, because chance decides much in a failover."""
        return [
            all(measure.is_worse(measure.of(ours), measure.bound(ours, theirs)) for _, theirs in self.rounds)
            for ours, _ in self.rounds
        ]

    def _is_finding(self, measure: Measure) -> bool:
        return (all if measure.needs_each_round else any)(self._worse_rounds(measure))
