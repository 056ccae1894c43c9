"""Runs several deployments side by side, and prints the losses of each program."""

import argparse
import shlex
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import median

from comparison import Results
from faults.disk import build_library
from faults.runner import keep_logs, side_by_side
from faults.sandbox import Order, Sandboxes
from faults.schedule import Schedule
from harness.process import ToolFailure
from harness.server import has_groups
from lossless import catalog, standalone, trial
from lossless.catalog import Scenario
from lossless.trial import Outcome, PipelinedTrial, Round, Trial
from program import Program

DEFAULT_FAILURES = 200


@dataclass(frozen=True)
class Mode:
    """The deployments and single failures that an option selects."""

    option: str
    quick: list[Scenario]
    # Takes a seed and the number of failures.
    draw: Callable[[int, int], Scenario]
    failures_per_seed: int
    trial: type[Trial]
    # Further directives for the servers of `--beside`.
    beside_directives: tuple[str, ...] = ()


LOSSLESS = Mode("--lossless", catalog.QUICK, catalog.draw, catalog.FAILURES_PER_SEED, PipelinedTrial)


@dataclass(frozen=True)
class Job:
    title: str
    # The options that repeat it.
    repeat: list[str]
    scenario: Scenario
    program: Program


def _scenarios(mode: Mode, options: argparse.Namespace, first_seed: int) -> Iterator[tuple[str, list[str], Scenario]]:
    def is_wanted(scenario: Scenario) -> bool:
        return options.only in (None, scenario.deployment.kind)

    if options.quick:
        for number, scenario in enumerate(filter(is_wanted, mode.quick), 1):
            yield f"quick {number}", [mode.option, "--quick"], scenario
        return
    left, seed = options.failures or DEFAULT_FAILURES, first_seed
    while left:
        if is_wanted(scenario := mode.draw(seed, min(left, mode.failures_per_seed))):
            left -= len(scenario.failures)
            repeat = [mode.option, "--seed", str(seed), "--failures", str(len(scenario.failures))]
            yield f"seed {seed}", repeat, scenario
        seed += 1


def _totals(rounds: list[Round]) -> str:
    excepted, pauses = sum(one.excepted for one in rounds), [one.pause_seconds for one in rounds]
    return (
        f"{len(rounds)} failures, {sum(one.has_failed_over for one in rounds)} with a failover,"
        f" {sum(bool(one.lost) for one in rounds)} with a loss;"
        f" {sum(len(one.lost) for one in rounds)} of {sum(one.acknowledged for one in rounds)} acknowledged writes lost"
        + (f", and {excepted} that the manual excepts" if excepted else "")
        + (f"; median pause {median(pauses):.2f} s, longest {max(pauses):.2f} s" if pauses else "")
    )


def _print_totals(program: Program, rounds: list[Round]) -> None:
    names = sorted({one.kind for one in rounds})
    kinds = (f"{name}: {_totals([one for one in rounds if one.kind == name])}" for name in names)
    print(f"\n{program.name}: {_totals(rounds)}", *kinds, sep="\n    ", flush=True)


def _report(job: Job, outcome: Outcome, options: argparse.Namespace) -> list[str]:
    """Prints the result of a deployment. Returns the names of the findings."""
    has_lost = any(one.lost for one in outcome.rounds)
    found = {"writes lost": has_lost, "no recovery": outcome.disorder, "crashes": outcome.crashes}
    findings = [name for name, is_found in found.items() if is_found]
    lines = [f"no recovery: {outcome.disorder}"] if outcome.disorder else []
    if (findings and job.program is options.ours) or options.verbose:
        lines.append(job.scenario.deployment.describe(""))
        for one in outcome.rounds:
            if first := min(one.lost, key=lambda write: write.acknowledged, default=None):
                lines.append(f"{one.failure}: {len(one.lost)} LOST, from {first.value} at {first.acknowledged:.2f} s")
            elif options.verbose:
                lines.append(f"{one.failure}: pause {one.pause_seconds:.2f} s")
        logs = {Path(name): text for name, text in outcome.logs.items()}
        lines.append(f"logs: {keep_logs(job.title, logs, options.logs)}")
        repeat = ["tests/compare/run", *job.repeat, "--binary", str(options.binary)]
        lines.append(f"repeat: {shlex.join(repeat)}")
    head = f"{job.title}, {job.program.name}: {', '.join(findings) or 'ok'} ({_totals(outcome.rounds)})"
    print("\n    ".join([head, *lines]), flush=True)
    return findings


def results(mode: Mode, options: argparse.Namespace, first_seed: int) -> Results:
    """Only the program under test has findings. The others get the same failures."""
    if mode is LOSSLESS and not options.only:
        yield standalone.TITLE, standalone.run(options.ours)
        for other in options.others:
            standalone.run(other)
    programs, library = [options.ours, *options.others], build_library()
    rounds: dict[Program, list[Round]] = {program: [] for program in programs}
    jobs = (
        Job(title, repeat, scenario, program)
        for title, repeat, scenario in _scenarios(mode, options, first_seed)
        for program in programs
        if program is options.ours or not scenario.deployment.is_group or has_groups(program.path)
    )
    with ThreadPoolExecutor(options.jobs) as pool, closing(Sandboxes()) as sandboxes:

        def run(job: Job) -> Outcome:
            deployment, is_ours = job.scenario.deployment, job.program is options.ours
            if not is_ours:
                deployment = replace(deployment, directives=deployment.directives + mode.beside_directives)
            order = Order(Schedule(deployment, ()), job.program, job.program, library)
            return sandboxes.run(partial(trial.run, mode.trial, order, job.scenario.failures, is_ours))

        try:
            for job, future in side_by_side(pool, options.jobs, jobs, run):
                try:
                    outcome = future.result()
                except ToolFailure as failure:
                    print(f"{job.title}: {failure}", flush=True)
                    yield job.title, ["a defect of this program"]
                    continue
                rounds[job.program] += outcome.rounds
                findings = _report(job, outcome, options)
                if job.program is options.ours:
                    yield job.title, findings
        finally:
            for program in programs:
                _print_totals(program, rounds[program])
