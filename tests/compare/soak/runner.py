"""Starts the soak, judges its memory, and prints the result."""

import argparse
import shlex
from collections import Counter
from contextlib import closing
from functools import partial
from pathlib import Path

from comparison import Results
from faults.deployment import Replication
from faults.disk import build_library
from faults.runner import keep_logs
from faults.sandbox import Order, Sandboxes
from faults.schedule import Schedule
from soak import trial
from soak.checks import has_grown, memory_levels

# In a shorter run, the warm-up lasts beyond the first third.
MEMORY_CHECK_MINUTES = 5


def results(options: argparse.Namespace, seed: int, minutes: float) -> Results:
    title, mode = f"soak {seed}", options.replication_mode
    repeat = ["tests/compare/run", "--soak", "--seed", str(seed), "--minutes", f"{minutes:g}"]
    repeat += ["--binary", str(options.binary), *(["--replication-mode", mode] if mode else [])]
    print(f"running: {shlex.join(repeat)}", flush=True)
    cluster = trial.DefaultCluster(replication=Replication(mode or "default"))
    order = Order(Schedule(cluster, ()), options.ours, options.ours, build_library())
    with closing(Sandboxes()) as sandboxes:
        outcome = sandboxes.run(partial(trial.run, order, seed, minutes))
    lines = [
        f"{len(outcome.failures)} failures, {outcome.failovers} with a failover;"
        f" {outcome.acknowledged} acknowledged transactions, {outcome.unknown} with an unknown outcome",
        *(outcome.failures if options.verbose else []),
    ]
    judges_memory = minutes >= MEMORY_CHECK_MINUTES and not outcome.findings
    for (host, metric), samples in outcome.memory.items():
        before, after = memory_levels(samples)
        lines.append(f"{metric} of {host}: {before >> 10} KiB, then {after >> 10} KiB")
        if not judges_memory:
            lines[-1] += " (not judged)"
        elif has_grown(metric, samples):
            outcome.findings.append(("memory grows", lines[-1]))
    counts = Counter(name for name, _ in outcome.findings)
    for name, count in counts.items():
        lines.append(f"{name} ({count}), first: {next(text for kind, text in outcome.findings if kind == name)}")
    if counts or options.verbose:
        logs = {Path(name): text for name, text in outcome.logs.items()}
        lines.append(f"logs: {keep_logs(title, logs, options.logs)}")
    print("\n    ".join([f"{title}: {', '.join(counts) or 'ok'}", *lines]), flush=True)
    yield title, list(counts)
