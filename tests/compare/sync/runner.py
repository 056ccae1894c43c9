"""Runs each schedule on the three sides, several at a time, and prints the results."""

import argparse
import itertools
import shlex
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from comparison import Results
from faults import trial
from faults.deployment import Replication
from faults.disk import build_library
from faults.runner import keep_logs, side_by_side
from faults.sandbox import NoStart, Order, Sandboxes
from faults.schedule import Schedule
from harness.process import ToolFailure
from sync import catalog, porcupine
from sync.porcupine import Porcupine
from sync.summary import SIDES, Summary
from sync.verdict import LIMIT_SECONDS, Verdict


@dataclass
class Report:
    seed: int
    schedule: Schedule
    start: float = field(default_factory=time.monotonic)
    # Of the first round.
    verdicts: dict[Replication, Verdict] = field(default_factory=dict)
    # With their details.
    findings: dict[str, str] = field(default_factory=dict)
    # What has gone wrong, but is no finding.
    remarks: list[str] = field(default_factory=list)
    files: dict[Path, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Runner:
    options: argparse.Namespace
    sandboxes: Sandboxes
    checker: Porcupine
    disk_library: bytes

    def run(self, seed: int) -> Report:
        report = Report(seed, catalog.draw(seed))
        with ThreadPoolExecutor() as pool:
            verdicts = list(pool.map(lambda side: self._trial(report, side, 1), SIDES))
        report.verdicts = {side: verdict for side, verdict in zip(SIDES, verdicts, strict=True) if verdict}
        if (verdict := report.verdicts.get(Replication.SYNC)) and catalog.must_heal_fast(report.schedule):
            self._judge_time(report, verdict.longest_gap)
        return report

    def _trial(self, report: Report, side: Replication, number: int) -> Verdict | None:
        program = self.options.stock[0] if side is Replication.WAIT else self.options.ours
        schedule = replace(report.schedule, deployment=replace(report.schedule.deployment, replication=side))
        order = Order(schedule, program, program, self.disk_library, records_history=True)
        result = self.sandboxes.run(partial(trial.run, order))
        if isinstance(result, NoStart):
            verdict, findings, files = None, {"no start": result.reason}, result.logs
            if side is not Replication.SYNC:
                report.remarks.append(f"{SIDES[side]} does not start: {result.reason}")
        else:
            verdict = Verdict.of(result, self.checker)
            findings, files = verdict.findings(), verdict.files()
        report.files.update({Path(f"{side.name.lower()}-{number}", name): text for name, text in files.items()})
        if side is Replication.SYNC:
            report.findings |= findings
        return verdict

    def _judge_time(self, report: Report, gap: float) -> None:
        """A busy machine can delay one round, so each must be too slow."""
        gaps = [gap]
        while gaps[-1] > LIMIT_SECONDS and len(gaps) < self.options.rounds:
            if not (verdict := self._trial(report, Replication.SYNC, len(gaps) + 1)):
                return
            gaps.append(verdict.longest_gap)
        figures = f"{', '.join(f'{gap:.2f}' for gap in gaps)} s"
        if min(gaps) > LIMIT_SECONDS:
            report.findings["time without writes"] = figures
        elif len(gaps) > 1:
            report.remarks.append(f"not in each round: time without writes: {figures}")


def _brief(side: Replication, verdict: Verdict) -> str:
    parts = [f"{side.value} {verdict.longest_gap:.1f} s"]
    parts += [f"{len(verdict.losses)} lost"] if verdict.losses else []
    parts += ["not linearizable"] if verdict.illegal else []
    parts += ["total loss"] if verdict.has_total_loss else []
    parts += ["no recovery"] if verdict.outcome.disorder else []
    return ", ".join(parts)


def _print(report: Report, options: argparse.Namespace) -> None:
    title, lines = f"seed {report.seed}", []
    if report.findings or report.remarks or options.verbose:
        programs = ["--binary", str(options.binary), "--peers", str(options.peers)]
        lines = [
            *report.schedule.describe(""),
            *report.remarks,
            *(f"BROKEN: {name}: {details}" for name, details in report.findings.items()),
            f"logs: {keep_logs(title, report.files, options.logs)}",
            f"repeat: {shlex.join(['tests/compare/run', '--sync', '--seed', str(report.seed), *programs])}",
        ]
    sides = "; ".join(itertools.starmap(_brief, report.verdicts.items()))
    head = f"{title}, {time.monotonic() - report.start:.0f} s: {'BROKEN' if report.findings else 'ok'} ({sides})"
    print("\n    ".join([head, *lines]), flush=True)


def results(options: argparse.Namespace, seeds: Iterator[int], target: Path) -> Results:
    try:
        checker = Porcupine(porcupine.build(target))
    except (OSError, ToolFailure) as failure:
        print(f"The checker of linearizability does not work: {failure}")
        return
    summary = Summary()
    with ThreadPoolExecutor(options.jobs) as pool, closing(Sandboxes()) as sandboxes:
        runner = Runner(options, sandboxes, checker, build_library())
        try:
            for seed, future in side_by_side(pool, options.jobs, seeds, runner.run):
                title = f"seed {seed}"
                try:
                    report = future.result()
                except ToolFailure as failure:
                    print(f"{title}: {failure}", flush=True)
                    yield title, ["a defect of this program"]
                else:
                    _print(report, options)
                    summary.add(report.schedule, report.verdicts)
                    yield title, list(report.findings)
        finally:
            print(f"\n{summary}", flush=True)
