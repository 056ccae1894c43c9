"""Runs several scenarios side by side, judges them, and prints the results."""

import argparse
import shlex
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from comparison import Results
from faults.disk import build_library
from faults.runner import keep_logs, side_by_side
from faults.sandbox import NoStart, Sandboxes
from harness.process import ToolFailure
from migrate import catalog, trial
from migrate.checks import Findings
from migrate.scenario import Scenario
from migrate.trial import BALAS_CRASHES, OTHER_SLOTS_WAIT, Attempt, Outcome

NO_START = "no start"


@dataclass
class Job:
    title: str
    # The options that repeat it.
    repeat: list[str]
    scenario: Scenario
    start: float = field(default_factory=time.monotonic)
    outcome: Outcome = field(default_factory=Outcome)
    findings: Findings = field(default_factory=dict)
    # What has gone wrong, but does so among Valkey nodes too.
    as_valkey: Findings = field(default_factory=dict)
    files: dict[Path, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Runner:
    options: argparse.Namespace
    sandboxes: Sandboxes
    disk_library: bytes

    def run(self, job: Job) -> None:
        job.outcome = self._trial(job, job.scenario, "trial")
        job.findings = dict(job.outcome.findings)
        if job.scenario.is_reference:
            job.findings, job.as_valkey = {}, job.findings
        elif not (job.scenario.is_between_balas_nodes or self.options.quick):
            self._compare_with_valkey(job)
        if job.scenario == catalog.KNOWN_LOSS and "writes lost" not in job.as_valkey:
            job.findings["the checks do not work"] = "they find no loss after a late FAILOVER-GRANTED of Valkey"

    def _compare_with_valkey(self, job: Job) -> None:
        """Runs the move that has failed on Valkey alone. Many of its faults are races, so it gets several rounds."""
        moves = job.scenario.moves[job.outcome.last_move - 1 :][:1]
        # Whether the target is an empty master depends on the direction.
        before = ((),) if job.scenario.empties_shard and job.outcome.last_move % 2 == 0 else ()
        reference = replace(job.scenario.on_valkey(), moves=(*before, *moves))
        for number in range(1, self.options.rounds + 1):
            if not (open_names := job.findings.keys() - {BALAS_CRASHES, OTHER_SLOTS_WAIT, NO_START}):
                return
            for name in open_names & self._trial(job, reference, f"valkey-{number}").findings.keys():
                job.as_valkey[name] = job.findings.pop(name)

    def _trial(self, job: Job, scenario: Scenario, folder: str) -> Outcome:
        options = self.options
        result = self.sandboxes.run(partial(trial.run, scenario, options.ours, options.stock[0], self.disk_library))
        job.files |= {Path(folder, name): text for name, text in result.logs.items()}
        return Outcome(findings={NO_START: result.reason}) if isinstance(result, NoStart) else result


def _jobs(options: argparse.Namespace, seeds: Iterator[int]) -> Iterator[Job]:
    if options.quick:
        titled = ((f"quick {number}", ["--quick"], fixed) for number, fixed in enumerate(catalog.QUICK, 1))
    else:
        titled = ((f"seed {seed}", ["--seed", str(seed)], catalog.draw(seed)) for seed in seeds)
    for title, repeat, scenario in titled:
        yield Job(
            title, repeat, scenario if options.ours.is_balas else replace(scenario.on_valkey(), has_databases=False)
        )


def _print(job: Job, options: argparse.Namespace) -> None:
    outcome, lines = job.outcome, []
    if job.findings or job.as_valkey or options.verbose:
        lines += job.scenario.describe()
        lines += [f"not reached: {timed}" for attempt in outcome.attempts for timed in attempt.missed]
        for verdict, findings in [("as with Valkey", job.as_valkey), ("BROKEN", job.findings)]:
            lines += [f"{verdict}, in move {outcome.last_move}: {name}: {text}" for name, text in findings.items()]
    if job.findings or options.verbose or (job.as_valkey and not job.scenario.is_reference):
        programs = ["--binary", str(options.binary), "--peers", str(options.peers), "--peer", options.stock[0].name]
        lines.append(f"logs: {keep_logs(job.title, job.files, options.logs)}")
        lines.append(f"repeat: {shlex.join(['tests/compare/run', '--migrate', *job.repeat, *programs])}")
    attempts = [f"{'moved' if each.has_moved else 'failed'} {each.longest_gap:.1f} s" for each in outcome.attempts]
    verdict = f"{'BROKEN' if job.findings else 'ok'} ({job.scenario.kind}: {', '.join(attempts)})"
    print("\n    ".join([f"{job.title}, {time.monotonic() - job.start:.0f} s: {verdict}", *lines]), flush=True)


def _print_summary(attempts: list[Attempt]) -> None:
    pairs: dict[str, list[Attempt]] = defaultdict(list)
    for attempt in attempts:
        pairs[attempt.pair].append(attempt)
    print()
    for pair, of_pair in sorted(pairs.items()):
        moved, missed = sum(each.has_moved for each in of_pair), sum(len(each.missed) for each in of_pair)
        print(f"{pair}: {len(of_pair)} migrations, {moved} have moved their slots, {missed} faults were not reached")


def results(options: argparse.Namespace, seeds: Iterator[int]) -> Results:
    attempts: list[Attempt] = []
    with ThreadPoolExecutor(options.jobs) as pool, closing(Sandboxes()) as sandboxes:
        runner = Runner(options, sandboxes, build_library())
        try:
            for job, future in side_by_side(pool, options.jobs, _jobs(options, seeds), runner.run):
                try:
                    future.result()
                except ToolFailure as failure:
                    print(f"{job.title}: {failure}", flush=True)
                    yield job.title, ["a defect of this program"]
                else:
                    _print(job, options)
                    attempts += job.outcome.attempts
                    yield job.title, list(job.findings)
        finally:
            _print_summary(attempts)
