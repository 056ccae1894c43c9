"""Runs Celery, RQ and BullMQ through HAProxy during failovers. The exit code is 1 if Balas breaks a promise."""

import argparse
import signal
import sys
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from harness.connection import HOST
from harness.waiting import Failure
from main import default_binary
from monitored import Event
from one_address.proxied import Proxied
from one_address.workers import COMMANDS, Queue
from program import Program

# Before each failover, so that idle workers are blocked, busy ones have jobs, and the Sentinels know all replicas.
SETTLE_SECONDS = 2
MISLED = "clients sent to an old master"


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/compare/queues", description=__doc__)
    add = parser.add_argument
    names = ", ".join(event.value for event in Event if event is not Event.ISOLATE)
    add("events", nargs="*", type=Event, default=[Event.PLANNED, Event.CRASH], help=f"{names} (default: planned crash)")
    add("--binary", type=Path, default=default_binary(), help="by default $BALAS_BIN, or the newest optimised build")
    add("--rounds", type=int, default=10, help="how often each event happens (default: 10)")
    add(
        "--busy",
        action="store_true",
        help="give Celery and RQ jobs during the failovers, and only report their figures",
    )
    add("--sentinel", type=Path, metavar="BINARY", help="another program for the Sentinels of Balas")
    add("--beside", type=Path, metavar="BINARY", help="also run this stock server, with the usual settings of HAProxy")
    options = parser.parse_args()
    if Event.ISOLATE in options.events:
        parser.error("isolate needs the network namespace of tests/compare/failovers")
    return options


def run(program: Program, sentinel: Path, event: Event, options: argparse.Namespace) -> Counter[str]:
    """Prints and returns what has gone wrong how often."""
    print(f"{program.name}, {event.value}, {options.rounds} times", flush=True)
    costs: Counter[str] = Counter()
    with ExitStack() as cleanup:
        group = Proxied(cleanup, program, sentinel.absolute())
        queues = [Queue(cleanup, name, {"REDIS_URL": f"redis://{HOST}:{group.port}"}) for name in COMMANDS]
        for queue in queues:
            if not queue.runs_new_job() or queue.drain():
                raise Failure(queue.restart())
        for number in range(1, options.rounds + 1):
            for queue in queues:
                if options.busy or queue.name == "BullMQ":
                    queue.produce()
            time.sleep(SETTLE_SECONDS)
            begin = time.monotonic()
            costs[MISLED] += group.fail_over(event)
            print(f"    {number}: the group is whole after {time.monotonic() - begin:.1f} s", flush=True)
            for queue in queues:
                has_failed = not queue.runs_new_job()
                if has_failed:
                    print(f"    {queue.restart()}", flush=True)
                    queue.runs_new_job()
                costs[f"{queue.name} restarts"] += has_failed
                costs[f"{queue.name} jobs lost"] += queue.drain()
        print("    acknowledged jobs:", ", ".join(f"{queue.name} {len(queue.jobs('added'))}" for queue in queues))
    print("   ", ", ".join(f"{name}: {count}" for name, count in costs.items()), flush=True)
    return costs


def main() -> int:
    options = arguments()
    # These clean up, as Ctrl-C does.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    findings = []
    for event in options.events:
        ours = Program("Balas", options.binary.absolute(), is_balas=True)
        costs = run(ours, options.sentinel or ours.path, event, options)
        promises = [MISLED, "BullMQ restarts"]
        promises += ["BullMQ jobs lost"] if event.is_lossless else []
        promises += [] if options.busy else ["Celery restarts", "RQ restarts"]
        findings += [f"{event.value}: {name}" for name in promises if costs[name]]
        if stock := options.beside:
            run(Program(stock.name, stock.absolute(), is_balas=False), stock, event, options)
    print(f"BROKEN: {'; '.join(findings)}" if findings else "ok")
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main())
