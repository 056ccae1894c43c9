"""Runs several comparisons side by side, and prints their results."""

import argparse
import itertools
import shlex
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from comparison import Difference, NoReference, Results
from faults import catalog, operator_catalog, restart_catalog
from faults.comparison import Comparison
from faults.disk import build_library
from faults.full_restart import FullRestart
from faults.sandbox import Order, Result, Sandboxes
from faults.schedule import Schedule
from harness.process import ToolFailure

Item = TypeVar("Item")

# Of so many seeds in a row, one draws a full restart and one an operator's action, unless an option chooses the kind.
SEED_CYCLE = 5


@dataclass(frozen=True)
class Job:
    title: str
    # The options that repeat it.
    repeat: list[str]
    comparison: Comparison
    start: float


def _draw(options: argparse.Namespace, seed: int) -> Schedule:
    is_mixed = options.mixed is not None
    if options.operators or (seed % SEED_CYCLE == 1 and not options.restarts and not is_mixed):
        return operator_catalog.draw(seed)
    draw = restart_catalog.draw if options.restarts or seed % SEED_CYCLE == 0 else catalog.draw
    return draw(seed, is_mixed)


def _quick_schedules(options: argparse.Namespace) -> list[Schedule]:
    if options.restarts:
        return restart_catalog.QUICK
    if options.operators:
        return operator_catalog.QUICK
    return catalog.QUICK + restart_catalog.QUICK + operator_catalog.QUICK


def _jobs(options: argparse.Namespace, seeds: Iterator[int]) -> Iterator[Job]:
    stock, library = options.stock[0], build_library()

    def job(title: str, repeat: list[str], schedule: Schedule) -> Job:
        ours = Order(schedule, options.ours, options.mixed or stock, library)
        theirs = Order(schedule, stock, stock, library)
        has_release = FullRestart.of(schedule) and schedule.deployment.mixed_hosts
        release = Order(schedule, options.mixed, options.mixed, library) if has_release else None
        repeat = ["--restarts", *repeat] if options.restarts else repeat
        repeat = ["--operators", *repeat] if options.operators else repeat
        return Job(title, repeat, Comparison(ours, theirs, options.quick, release), time.monotonic())

    if options.quick:
        schedules = _quick_schedules(options)
        yield from (job(f"quick {number}", ["--quick"], fixed) for number, fixed in enumerate(schedules, 1))
        return
    for seed in seeds:
        schedule = _draw(options, seed)
        if options.only in (None, schedule.deployment.kind):
            yield job(f"seed {seed}", ["--seed", str(seed)], schedule)


def keep_logs(title: str, logs: dict[Path, str], parent: Path) -> Path:
    parent.mkdir(parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix=f"{title.replace(' ', '-')}-", dir=parent))
    for path, text in logs.items():
        (folder / path).parent.mkdir(exist_ok=True)
        (folder / path).write_text(text)
    return folder


def _report(job: Job, findings: list[Difference], options: argparse.Namespace) -> None:
    comparison, order = job.comparison, job.comparison.ours
    unconfirmed = comparison.unconfirmed() if comparison.rounds else []
    lines = []
    if findings or unconfirmed or options.verbose:
        lines += order.schedule.describe(order.mixed_program.name)
        if options.verbose and comparison.rounds:
            lines += [f"{row.name}: {comparison.figures(row)}" for row in comparison.measures()]
        for side, outcomes in zip((order, comparison.theirs), zip(*comparison.rounds, strict=True), strict=False):
            disorders = sorted({outcome.disorder for outcome in outcomes if outcome.disorder})
            lines += [f"at the end with {side.program.name}: {disorder}" for disorder in disorders]
        lines += [f"not in each round: {row.name}: {comparison.figures(row)}" for row in unconfirmed]
        lines += [f"WORSE: {finding.measure}: {finding.figures}" for finding in findings]
        programs = ["--binary", str(options.binary), "--peers", str(options.peers)]
        programs += ["--mix-with", str(options.mix_with)] if options.mix_with else []
        programs += ["--peer", options.peer] if options.peer else []
        lines.append(f"logs: {keep_logs(job.title, comparison.logs, options.logs)}")
        lines.append(f"repeat: {shlex.join(['tests/compare/run', '--faults', *job.repeat, *programs])}")
    lines += [f"allowed ({row.allowance}): {row.measure}: {row.figures}" for row in comparison.allowed()]
    head = f"{job.title}, {time.monotonic() - job.start:.0f} s: {'WORSE' if findings else 'ok'}"
    print("\n    ".join([head, *lines]), flush=True)


def side_by_side(
    pool: ThreadPoolExecutor, count: int, items: Iterator[Item], run: Callable[[Item], Result]
) -> Iterator[tuple[Item, Future[Result]]]:
    """Runs so many items at a time, and yields each when it is done. An item is taken only when it can start."""
    running: dict[Future[Result], Item] = {}
    while True:
        for item in itertools.islice(items, count - len(running)):
            running[pool.submit(run, item)] = item
        if not running:
            return
        for future in wait(running, return_when=FIRST_COMPLETED).done:
            yield running.pop(future), future


def results(options: argparse.Namespace, seeds: Iterator[int]) -> Results:
    with ThreadPoolExecutor(options.jobs) as pool, closing(Sandboxes()) as sandboxes:
        jobs = _jobs(options, seeds)
        for job, future in side_by_side(
            pool, options.jobs, jobs, lambda job: job.comparison.run(sandboxes, options.rounds)
        ):
            try:
                findings = future.result()
            except NoReference as reason:
                yield job.title, reason
            except ToolFailure as failure:
                print(f"{job.title}: {failure}", flush=True)
                yield job.title, ["a defect of this program"]
            else:
                _report(job, findings, options)
                yield job.title, [finding.measure for finding in findings]
