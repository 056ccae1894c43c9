"""Runs several lives side by side, and prints their results and what they have covered."""

import argparse
import itertools
import shlex
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

from comparison import Results
from faults.disk import build_library
from faults.runner import keep_logs, side_by_side
from faults.sandbox import Sandboxes
from harness.process import ToolFailure
from life import trial
from life.scenario import IMPOSSIBLE, QUICK, Feature, Operation, Scenario, draw
from life.trial import Outcome


def _title(scenario: Scenario) -> str:
    return "quick life" if scenario is QUICK else f"seed {scenario.seed}"


def _print(scenario: Scenario, outcome: Outcome, seconds: float, options: argparse.Namespace) -> None:
    verdict = f"BROKEN in {outcome.finding}" if outcome.finding else "ok"
    lines = [f"{_title(scenario)}, {seconds:.0f} s ({scenario}): {verdict}"]
    if outcome.finding or options.verbose:
        repeat = ["--quick"] if options.quick else ["--seed", str(scenario.seed)]
        repeat += ["--binary", str(options.binary), *(["--mix-with", str(options.mix_with)] if options.mixed else [])]
        lines.append(f"steps: {'; '.join(map(str, scenario.steps[: outcome.steps + 1]))}")
        lines.append(f"logs: {keep_logs(_title(scenario), outcome.logs, options.logs)}")
        lines.append(f"repeat: {shlex.join(['tests/compare/run', '--life', *repeat])}")
    print("\n    ".join(lines), flush=True)


def _print_steps(lives: dict[Scenario, Outcome]) -> None:
    steps = [step for scenario, outcome in lives.items() for step in scenario.steps[: outcome.steps]]
    writes, hits = sum(each.writes for each in lives.values()), sum(each.hits for each in lives.values())
    print(f"\n{len(steps)} steps have passed, with {writes} acknowledged writes and {hits} faults while a tool ran:")
    for operation in Operation:
        if faults := [step.fault for step in steps if step.operation is operation]:
            print(f"    {operation.value}: {len(faults)}, {len(faults) - faults.count(None)} of them with a fault")


def _print_pairs(lives: dict[Scenario, Outcome]) -> None:
    passed = [scenario for scenario, outcome in lives.items() if not outcome.finding]
    met = Counter(pair for scenario in passed for pair in itertools.combinations(scenario.features, 2))
    possible = [pair for pair in itertools.combinations(Feature, 2) if pair not in IMPOSSIBLE]
    print(f"{len(met)} of {len(possible)} possible pairs of features have met, in so many lives without a finding:")
    for first, pairs in itertools.groupby(possible, key=lambda pair: pair[0]):
        print(f"    {first.value} with {', '.join(f'{pair[1].value} {met[pair]}' for pair in pairs)}")
    for (first, second), reason in IMPOSSIBLE.items():
        print(f"    {first.value} with {second.value} is impossible: {reason}")


def results(options: argparse.Namespace, seeds: Iterator[int]) -> Results:
    scenarios = [QUICK] if options.quick else (draw(seed, options.mixed is not None) for seed in seeds)
    arguments = options.ours.path, (options.mixed or options.ours).path, build_library(), options.peers.absolute()
    lives: dict[Scenario, Outcome] = {}
    with ThreadPoolExecutor(options.jobs) as pool, closing(Sandboxes()) as sandboxes:
        jobs = ((scenario, time.monotonic()) for scenario in scenarios)
        try:
            for (scenario, start), future in side_by_side(
                pool, options.jobs, jobs, lambda job: sandboxes.run(partial(trial.run, job[0], *arguments))
            ):
                try:
                    outcome = future.result()
                except ToolFailure as failure:
                    outcome = Outcome(finding=f"this program: {failure}")
                lives[scenario] = outcome
                _print(scenario, outcome, time.monotonic() - start, options)
                yield _title(scenario), [outcome.finding] if outcome.finding else []
        finally:
            if len(lives) > 1:
                _print_steps(lives)
                _print_pairs(lives)
