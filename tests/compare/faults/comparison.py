"""Runs a schedule on both sides until each difference is confirmed or gone."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from comparison import Difference, NoReference
from faults import trial
from faults.full_restart import FullRestart
from faults.measures import CRASHES, Measure, measures
from faults.operator_actions import OperatorAction
from faults.operator_measures import operator_measures
from faults.outcome import Outcome
from faults.restart_measures import restart_measures
from faults.sandbox import NoStart, Order, Sandboxes


@dataclass
class Comparison:
    ours: Order
    theirs: Order
    is_quick: bool
    # The other release of a mixed deployment on all hosts, if its own faults are allowed.
    release: Order | None = None
    release_rounds: list[Outcome] = field(default_factory=list)
    # The outcomes of both sides, for each round.
    rounds: list[tuple[Outcome, Outcome]] = field(default_factory=list)
    logs: dict[Path, str] = field(default_factory=dict)

    def run(self, sandboxes: Sandboxes, rounds: int) -> list[Difference]:
        """Returns the findings. After a loss, the further rounds give stock the chance to show the same."""
        for number in range(1, rounds + 1):
            with ThreadPoolExecutor() as pool:
                ours, theirs = pool.map(sandboxes.run, [partial(trial.run, side) for side in (self.ours, self.theirs)])
            for side, result in [("ours", ours), ("stock", theirs)]:
                self._add_logs(f"{side}-{number}", result)
            if isinstance(theirs, NoStart):
                raise NoReference(f"{self.theirs.program.name}: {theirs.reason}")
            if isinstance(ours, NoStart):
                return [Difference("no start", ours.reason)]
            self.rounds.append((ours, theirs))
            if self.release and any(map(self._is_finding, self.measures())):
                alone = sandboxes.run(partial(trial.run, self.release))
                self._add_logs(f"release-{number}", alone)
                if isinstance(alone, Outcome):
                    self.release_rounds.append(alone)
            if not any(map(self._is_finding, self.measures())):
                break
        return [Difference(row.name, self.figures(row)) for row in self.measures() if self._is_finding(row)]

    def measures(self) -> list[Measure]:
        schedule = self.ours.schedule
        if restart := FullRestart.of(schedule):
            rows = restart_measures(schedule.deployment, restart, self.ours.program.is_balas)
        elif action := OperatorAction.of(schedule):
            rows = operator_measures(schedule.deployment, action, self.ours.program.is_balas)
        else:
            rows = measures(schedule)
        return [row for row in rows if row.is_quick or not self.is_quick]

    def allowed(self) -> list[Difference]:
        """Returns the differences that are no findings, each with its reason."""
        differences = []
        for row in self.measures():
            reasons = [self._allowance(row, ours) for ours, _ in self.rounds if self._is_worse(row, ours)]
            if reasons and all(reasons):
                differences.append(Difference(row.name, self.figures(row), reasons[0]))
        return differences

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

    def _add_logs(self, folder: str, result: Outcome | NoStart) -> None:
        self.logs |= {Path(folder, name): text for name, text in result.logs.items()}

    def _is_worse(self, measure: Measure, ours: Outcome) -> bool:
        """Compares a round with the worst one of stock, because chance decides much in a failover."""
        return all(measure.is_worse(measure.of(ours), measure.bound(ours, theirs)) for _, theirs in self.rounds)

    def _allowance(self, measure: Measure, ours: Outcome) -> str | None:
        if any(self._is_worse(measure, alone) for alone in self.release_rounds):
            return "as with the other release alone"
        if measure is not CRASHES and any(alone.disorder for alone in self.release_rounds):
            return "the other release alone does not recover"
        return measure.allowance(ours) if measure.allowance else None

    def _worse_rounds(self, measure: Measure) -> list[bool]:
        return [self._is_worse(measure, ours) and not self._allowance(measure, ours) for ours, _ in self.rounds]

    def _is_finding(self, measure: Measure) -> bool:
        return (all if measure.needs_each_round else any)(self._worse_rounds(measure))
