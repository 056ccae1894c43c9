"""Runs scenarios on Balas and on a stock server, and prints where Balas is clearly worse. The exit code is then 1."""

import argparse
import itertools
import os
import random
import resource
import shlex
import signal
import sys
import textwrap
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import catalog
from comparison import Comparison, NoReference, Results
from faults import runner, sandbox
from harness import ROOT
from life import runner as life_runner
from lossless import runner as lossless_runner
from machines import slow_replica
from machines import trial as machines_trial
from measures import GROWTH
from migrate import runner as migrate_runner
from program import Program
from soak import runner as soak_runner
from sync import runner as sync_runner
from tables import common_tables

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
PEERS = {"valkey9": "valkey9/bin/valkey-server", "redis8": "redis8/bin/redis-server"}
# No package has these servers. The environment variable of the same name, in capitals, has the path of each.
NEWEST_PEERS = ("redis810", "redis812", "valkey92")
DEFAULT_MINUTES = 10
DEFAULT_JOBS = 4
DEFAULT_SYNC_JOBS = 2
DEFAULT_MACHINES_JOBS = 14


def default_binary() -> Path:
    if "BALAS_BIN" in os.environ:
        return Path(os.environ["BALAS_BIN"])
    builds = [TARGET / profile / "balas" for profile in ("release", "dist")]
    return max(builds, key=lambda build: build.stat().st_mtime if build.exists() else 0)


def is_static(program: Path) -> bool:
    """Whether it is a binary whose header names no dynamic loader."""
    with program.open("rb") as file:
        header = file.read(4096)
    return header.startswith(b"\x7fELF") and b"/ld-" not in header


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/compare/run", description=__doc__)
    add = parser.add_argument
    add("--binary", type=Path, default=default_binary(), help="by default $BALAS_BIN, or the newest optimised build")
    peers = Path(os.environ.get("BALAS_PEERS", TARGET / "peers"))
    add("--peers", type=Path, default=peers, help="the folder of stock servers: $BALAS_PEERS, or target/peers")
    add("--peer", choices=[*PEERS, *NEWEST_PEERS], help="compare with this one. By default, the first two take turns")
    add("--modules", type=Path, nargs=2, default=[], metavar=("JSON", "BLOOM"), help="compare these types of the peer")
    add("--search", action="store_true", help="give Balas a search index, and compare what the other clients notice")
    add("--seed", type=int, help="run this scenario, or with --minutes begin with it. By default, a random one")
    add("--minutes", type=float, help=f"start scenarios for so long. Without --seed, the default is {DEFAULT_MINUTES}")
    add("--quick", action="store_true", help="run a few fixed scenarios, and judge nothing by time")
    add("--rounds", type=int, default=3, help="how many runs must show a difference, except a loss (default: 3)")
    add("--verbose", action="store_true", help="print each scenario with all its figures")
    add = parser.add_argument_group("clusters and Sentinel groups under faults").add_argument
    add("--faults", action="store_true", help="compare these with Valkey, instead of one server under pressure")
    add("--restarts", action="store_true", help="with --faults: draw only stops and starts of a whole deployment")
    add("--operators", action="store_true", help="with --faults: draw only changes and clones of data directories")
    add("--sync", action="store_true", help="check `replication-mode sync`, beside `async` and Valkey with WAIT")
    add("--migrate", action="store_true", help="check atomic slot migration, among Balas and Valkey nodes")
    add("--life", action="store_true", help="check the operations of the manual, on clusters with any features")
    add("--lossless", action="store_true", help="check that with default settings, no single failure loses a write")
    add("--machines", action="store_true", help="as --lossless, but whole machines lose power, with default timeouts")
    add("--failures", type=int, help=f"with these two: how many (default: {lossless_runner.DEFAULT_FAILURES})")
    add("--slow-replica", action="store_true", help="check that a slow replica leaves its master half its throughput")
    add("--beside", type=Path, nargs="+", default=[], metavar="BINARY", help="with these three: show their results too")
    add("--soak", action="store_true", help="check transactions and memory on one default cluster, for --minutes")
    add("--replication-mode", choices=["async", "sync"], help="with --soak: use this mode instead of the default")
    jobs = f"{DEFAULT_JOBS}, with --sync {DEFAULT_SYNC_JOBS}, with --machines {DEFAULT_MACHINES_JOBS}"
    add("--jobs", type=int, help=f"scenarios side by side (default: {jobs})")
    add("--only", choices=["cluster", "sentinel", "group", "pair"], help="skip the seeds with other deployments")
    add("--mix-with", type=Path, metavar="BINARY", help="mix each deployment with this one, such as the last release")
    add("--logs", type=Path, help="where the logs of findings are kept (default: target/faults)")
    add("--requirements", action="store_true", help="only check that this machine has the rights and tools")
    options = parser.parse_args()
    if options.sync and (options.only or options.mix_with or options.quick or options.peer):
        parser.error("--sync takes none of --only, --mix-with, --quick and --peer")
    if options.migrate and (options.sync or options.only or options.mix_with or "redis" in (options.peer or "")):
        parser.error("--migrate takes none of --sync, --only and --mix-with, and only Valkey as --peer")
    if options.life and (options.sync or options.migrate or options.only or options.peer):
        parser.error("--life takes none of --sync, --migrate, --only and --peer")
    if options.restarts and (not options.faults or options.sync or options.migrate or options.life):
        parser.error("--restarts needs --faults, and takes none of --sync, --migrate and --life")
    other_kinds = options.restarts or options.sync or options.migrate or options.life
    if options.operators and (not options.faults or other_kinds or options.mix_with):
        parser.error("--operators needs --faults, and takes none of --restarts, --sync, --migrate, --life, --mix-with")
    # These modes check promises of Balas, so they need no stock server.
    promises = options.lossless + options.machines + options.slow_replica
    if promises and (promises > 1 or other_kinds or options.operators):
        parser.error("--lossless, --machines and --slow-replica take no other mode")
    if promises and (options.mix_with or options.peer or options.minutes):
        parser.error("--lossless, --machines and --slow-replica take none of --mix-with, --peer and --minutes")
    if options.slow_replica and (options.quick or options.only or options.seed is not None or options.jobs):
        parser.error("--slow-replica takes none of --quick, --only, --seed and --jobs")
    if options.beside and not promises:
        parser.error("--beside needs --lossless, --machines or --slow-replica")
    if options.failures is not None and not (options.lossless or options.machines):
        parser.error("--failures needs --lossless or --machines")
    if options.only == "pair" and not options.machines:
        parser.error("--only pair needs --machines")
    if options.only == "group" and not (options.lossless or options.machines):
        parser.error("--only group needs --lossless or --machines")
    if options.failures is not None and (options.failures < 1 or options.quick):
        parser.error("--failures must be at least 1, and --quick has its own")
    other_modes = other_kinds or options.operators or promises
    if options.soak and (other_modes or options.mix_with or options.peer or options.only or options.quick):
        parser.error("--soak takes no other mode, and none of --mix-with, --peer, --only and --quick")
    if options.replication_mode and not options.soak:
        parser.error("--replication-mode needs --soak")
    options.faults |= options.sync or options.migrate or options.life or promises > 0 or options.soak
    of_faults = [options.jobs is not None, options.only, options.mix_with, options.logs, options.requirements]
    if any(of_faults) and not options.faults:
        parser.error("--jobs, --only, --mix-with, --logs and --requirements need --faults")
    if options.faults and (missing := sandbox.missing_requirement()):
        print(f"{missing} is missing")
        sys.exit(2)
    if options.requirements:
        sys.exit(0)
    if options.jobs is None:
        options.jobs = (
            DEFAULT_SYNC_JOBS if options.sync else DEFAULT_MACHINES_JOBS if options.machines else DEFAULT_JOBS
        )
    options.logs = options.logs or TARGET / "faults"
    if options.rounds < 1 or options.jobs < 1:
        parser.error("--rounds and --jobs must be at least 1")
    if options.quick and (options.seed is not None or options.minutes is not None):
        parser.error("--quick takes neither --seed nor --minutes")
    needs_stock = not (options.life or promises or options.soak)
    names = [] if not needs_stock else [options.peer] if options.peer else ["valkey9"] if options.faults else PEERS
    if options.modules and (options.faults or options.quick or not options.peer):
        parser.error("--modules needs --peer, and takes neither --faults nor --quick")
    if options.search and (options.faults or options.quick or options.modules):
        parser.error("--search takes none of --faults, --quick and --modules")
    modules = tuple(module.absolute() for module in options.modules)
    paths = {name: options.peers / path for name, path in PEERS.items()}
    paths |= {name: Path(os.environ[name.upper()]) for name in NEWEST_PEERS if name.upper() in os.environ}
    if options.peer and options.peer not in paths:
        parser.error(f"--peer {options.peer} needs the path of that server in {options.peer.upper()}")
    options.stock = [Program(name, paths[name].absolute(), False, modules) for name in names]
    # A stock server in the place of Balas shows how much noise the machine makes.
    is_stock = any(options.binary.resolve() == path.resolve() for path in paths.values())
    options.ours = Program(options.binary.name, options.binary.absolute(), not is_stock, modules)
    options.mixed = options.mix_with and Program(str(options.mix_with), options.mix_with.absolute(), is_balas=True)
    options.others = [Program(str(path), path.absolute(), is_balas=False) for path in options.beside]
    for program in filter(None, [options.ours, options.mixed, *options.stock, *options.others]):
        if not (program.path.is_file() and os.access(program.path, os.X_OK)):
            parser.error(f"{program.path} is missing. `cargo build --release` builds Balas, tests/all installs peers")
        if options.faults and is_static(program.path):
            parser.error(f"{program.path} is linked statically, so it would not load the library for slow disks")
    return options


def seeds(options: argparse.Namespace) -> Iterator[int]:
    first = random.randrange(1_000_000_000) if options.seed is None else options.seed
    minutes = DEFAULT_MINUTES if options.minutes is None and options.seed is None else options.minutes or 0
    end = time.monotonic() + 60 * minutes
    yield first
    yield from itertools.takewhile(lambda _: time.monotonic() < end, itertools.count(first + 1))


def comparisons(options: argparse.Namespace) -> Iterator[tuple[str, list[str], Comparison]]:
    """Yields each comparison with its title, and the options that repeat it."""
    if options.quick:
        for number, scenario in enumerate(catalog.QUICK):
            peer = options.stock[number % len(options.stock)]
            yield f"quick {number + 1}", ["--quick"], Comparison(scenario, options.ours, peer, catalog.QUICK_SIZE, True)
        return
    for seed in seeds(options):
        peer = options.stock[seed % len(options.stock)]
        scenario = catalog.draw(
            seed, common_tables(options.ours, peer), of_modules=bool(options.modules), has_index=options.search
        )
        repeat = ["--seed", str(seed), *(["--modules", *map(str, options.modules)] if options.modules else [])]
        repeat += ["--search"] if options.search else []
        yield f"seed {seed}", repeat, Comparison(scenario, options.ours, peer, GROWTH, False)


def report(title: str, repeat: list[str], comparison: Comparison, options: argparse.Namespace) -> list[str]:
    """Runs a comparison and prints its result. Returns the names of the findings."""
    start = time.monotonic()
    differences = comparison.run(options.rounds)
    findings = [difference.measure for difference in differences if difference.allowance is None]
    print(f"{title}, {comparison.theirs.name}, {time.monotonic() - start:.0f} s: {'WORSE' if findings else 'ok'}")
    lines = comparison.scenario.describe(comparison.size) if differences or options.verbose else []
    if options.verbose:
        lines += [f"{row.name}: {comparison.figures(row, comparison.large)}" for row in comparison.measures()]
    for difference in differences:
        verdict = f"allowed ({difference.allowance})" if difference.allowance else "WORSE"
        lines.append(f"{verdict}: {difference.measure}: {difference.figures}")
    if findings:
        programs = ["--binary", str(options.binary), "--peers", str(options.peers), "--peer", comparison.theirs.name]
        lines.append(f"repeat: {shlex.join(['tests/compare/run', *repeat, *programs])}")
    for line in lines:
        print(f"    {line}")
    sys.stdout.flush()
    return findings


def results_under_pressure(options: argparse.Namespace) -> Results:
    for title, repeat, comparison in comparisons(options):
        try:
            yield title, report(title, repeat, comparison, options)
        except NoReference as reason:
            yield title, reason


def main() -> int:
    options = arguments()
    # These clean up, as Ctrl-C does.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    # Some scenarios have thousands of connections.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    # A probe that has its reply must not wait long for Python's lock.
    sys.setswitchinterval(0.001)
    results: dict[str, list[str]] = {}
    skipped = code = 0
    try:
        if options.sync:
            source = sync_runner.results(options, seeds(options), TARGET)
        elif options.life:
            source = life_runner.results(options, seeds(options))
        elif options.lossless:
            source = lossless_runner.results(lossless_runner.LOSSLESS, options, next(seeds(options)))
        elif options.machines:
            source = lossless_runner.results(machines_trial.MACHINES, options, next(seeds(options)))
        elif options.slow_replica:
            source = slow_replica.results(options)
        elif options.soak:
            source = soak_runner.results(options, next(seeds(options)), options.minutes or DEFAULT_MINUTES)
        elif options.migrate:
            source = migrate_runner.results(options, seeds(options))
        else:
            source = runner.results(options, seeds(options)) if options.faults else results_under_pressure(options)
        with closing(source):
            for title, result in source:
                if isinstance(result, NoReference):
                    print(f"{title}: skipped, because it does not run on {result}", flush=True)
                    skipped += 1
                else:
                    results[title] = result
    except KeyboardInterrupt:
        print("Interrupted.")
        code = 130
    worse = {title: findings for title, findings in results.items() if findings}
    print(f"\n{len(results)} scenarios compared, {len(worse)} with findings, {skipped} skipped")
    for title, findings in worse.items():
        print(f"    {title}: {textwrap.shorten(', '.join(findings), 300)}")
    if worse:
        return 1
    return code or (2 if not results or (skipped and options.quick) else 0)


if __name__ == "__main__":
    sys.exit(main())
