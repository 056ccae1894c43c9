"""Runs client libraries and queues, with their Sentinel support and default options, through failovers of a group.

The exit code is 1 if a client of the group loses an acknowledged write or waits for the old master's return, or if a
planned failover costs an error. README.md lists the exceptions.
Requires: `ip`, `nft`, and an unused network namespace.
"""

import argparse
import math
import re
import shutil
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from harness.process import run
from harness.server import has_groups
from harness.waiting import Failure, wait_until
from maintenance import LIBRARIES, Application, Report
from monitored import NAME, TIMEOUT_MS, Event, Group, Monitored, Sentinels
from one_address.workers import COMMANDS, Queue
from program import Program

EVENTS = [Event.PLANNED, Event.SIGTERM, Event.CRASH, Event.FREEZE, Event.ISOLATE]
# Before the event, so that idle workers are blocked and busy ones have jobs.
SETTLE_SECONDS = 2
# The old master stays away for this long after its replacement, so that a client that waits for it stands out.
AWAY_SECONDS = 10
# The clients keep running for this long after its return, so that late errors count.
AFTERMATH_SECONDS = 3
# By default, BullMQ runs a job whose delivery was cut off after up to a minute.
BULLMQ_DRAIN_SECONDS = 70
SUPERVISOR_SECONDS = 0.5
PASSWORD = "sesame"
CLOSED = re.compile("Connection (closed by server|reset by peer)")


class Clients:
    """All of them list the first master's voter first."""

    def __init__(self, cleanup: ExitStack, deployment: Monitored, options: argparse.Namespace) -> None:
        env = {
            "PORTS": ",".join(map(str, deployment.voter_ports)),
            "MASTER_NAME": NAME,
            "PASSWORD": deployment.password,
            "PROTOCOL": options.protocol or "",
        }
        names = options.client or [*LIBRARIES, *COMMANDS]
        self._applications = [Application(cleanup, name, env) for name in names if name in LIBRARIES]
        self._queues = [Queue(cleanup, name, env) for name in names if name in COMMANDS]
        self._restarts: dict[str, list[str]] = {queue.name: [] for queue in self._queues}
        self._unconnected: list[Application] = []
        self._begin = time.time()

    def wait_until_running(self) -> None:
        for application in self._applications:
            application.wait_for("ready")
        for queue in self._queues:
            if not queue.runs_new_job():
                raise Failure(queue.restart())

    def begin_measuring(self) -> None:
        self._begin = time.time()
        for queue in self._queues:
            queue.produce()

    def run_for(self, seconds: float) -> None:
        """Restarts the workers that exit, as a supervisor would."""
        for _ in range(round(seconds / SUPERVISOR_SECONDS)):
            time.sleep(SUPERVISOR_SECONDS)
            for queue in self._queues:
                if queue.has_exited():
                    self._restarts[queue.name].append(queue.restart())

    def _finish_queue(self, queue: Queue) -> Report:
        restarts = self._restarts[queue.name]
        if not (is_running := queue.runs_new_job()):
            restarts.append(queue.restart())
            is_running = queue.runs_new_job()
        stall = queue.longest_stall(self._begin) if is_running else math.inf
        lost = queue.drain(BULLMQ_DRAIN_SECONDS) if queue.name == "BullMQ" else queue.drain()
        return Report(queue.errors() + restarts, lost, stall)

    def note_unconnected(self) -> None:
        self._unconnected = [one for one in self._applications if not (one.folder / "ready").exists()]

    def _finish_application(self, application: Application) -> Report:
        application.stop()
        if application in self._unconnected:
            return Report(["has not connected while the old master was away"], 0, math.inf)
        try:
            return application.report()
        except Failure as failure:
            return Report([f"has not finished: {''.join(str(failure).splitlines()[-1:])}"], 0, math.inf)

    def finish(self) -> dict[str, Report]:
        with ThreadPoolExecutor(len(LIBRARIES) + len(COMMANDS)) as pool:
            reports = {one.library: pool.submit(self._finish_application, one) for one in self._applications}
            reports |= {queue.name: pool.submit(self._finish_queue, queue) for queue in self._queues}
        return {name: report.result() for name, report in reports.items()}

    def keep_logs(self, folder: Path) -> None:
        for application in self._applications:
            shutil.copytree(application.folder, folder / application.library, dirs_exist_ok=True)
        for queue in self._queues:
            shutil.copytree(queue.folder, folder / queue.name, dirs_exist_ok=True)


def start(cleanup: ExitStack, program: Path, is_group: bool, password: str) -> Monitored:
    deployment: Monitored
    if is_group:
        deployment = Group(cleanup, program, password)
    else:
        deployment = Sentinels(cleanup, Program(program.name, program, is_balas=False), program, password)
    wait_until("the deployment is ready", deployment.is_ready)
    return deployment


def keep_logs(deployment: Monitored, clients: Clients, folder: Path) -> None:
    clients.keep_logs(folder)
    for server in deployment.servers:
        shutil.copy(server.log, folder / f"{server.port}.log")


def measure(
    program: Path, event: Event, is_group: bool, logs: Path | None, options: argparse.Namespace
) -> dict[str, Report]:
    with ExitStack() as cleanup:
        deployment = start(cleanup, program.absolute(), is_group, "" if options.no_password else PASSWORD)

        def start_clients() -> Clients:
            clients = Clients(cleanup, deployment, options)
            if logs:
                cleanup.callback(keep_logs, deployment, clients, logs)
            return clients

        if not options.late:
            clients = start_clients()
            clients.wait_until_running()
            time.sleep(SETTLE_SECONDS)
            clients.begin_measuring()
        with deployment.replaced_master(event):
            if options.late:
                clients = start_clients()
                clients.begin_measuring()
            clients.run_for(AWAY_SECONDS)
            clients.note_unconnected()
        wait_until("the old master is a replica", deployment.is_whole)
        clients.run_for(AFTERMATH_SECONDS)
        return clients.finish()


def is_finding(client: str, report: Report, event: Event, is_late: bool) -> bool:
    if client in ("Celery", "RQ"):
        # Their workers can exit or drop the current job whenever a connection closes, so they only have to continue.
        return report.stall == math.inf
    # redis-py repeats no command on a connection from a Sentinel, so a close fails the command that is in flight.
    errors = [error for error in report.errors if not (client == "redis-py" and CLOSED.search(error))]
    away_seconds = AWAY_SECONDS + (TIMEOUT_MS / 1000 if event is Event.ISOLATE and not is_late else 0)
    # Without a timeout of its own, a client cannot notice that a process has stopped.
    has_waited = report.stall >= (math.inf if event is Event.FREEZE else away_seconds)
    return bool(report.lost or has_waited or (errors and event.is_lossless))


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/compare/failovers", description=__doc__)
    add = parser.add_argument
    add("balas", type=Path, help="runs as a group. A program without groups runs under Sentinels")
    add("others", type=Path, nargs="*", help="servers to run under their own Sentinels, only for comparison")
    names = ", ".join(event.value for event in Event)
    add("--event", type=Event, action="append", help=f"run only this event: {names}")
    add("--client", choices=[*LIBRARIES, *COMMANDS], action="append", help="run only this client")
    add("--rounds", type=int, default=1, help="how often each event happens (default: 1)")
    add("--late", action="store_true", help="start the clients after the failover, while the old master is away")
    add("--protocol", choices=["2", "3"], help="use this version of RESP instead of each library's default")
    add("--no-password", action="store_true", help="run without `requirepass`")
    add("--logs", type=Path, help="keep the logs of servers and clients in this folder")
    return parser.parse_args()


def main() -> int:
    options = arguments()
    # These clean up, as Ctrl-C does.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    run("ip", "link", "set", "lo", "up")
    findings = set()
    for event in options.event or EVENTS:
        for index, program in enumerate([options.balas, *options.others]):
            is_group = index == 0 and has_groups(program)
            rounds = []
            for count in range(1, options.rounds + 1):
                logs = options.logs and options.logs / f"{event.value}-{index}-{count}"
                rounds.append(measure(program, event, is_group, logs, options))
            print(f"{program} {'as a group' if is_group else 'under Sentinels'}, {event.value}, {len(rounds)} times")
            for name in rounds[0]:
                total = Report.total([reports[name] for reports in rounds])
                total.show(name)
                if is_group and is_finding(name, total, event, options.late):
                    findings.add(f"{name} ({event.value})")
    print(f"NOTICED: {', '.join(sorted(findings))}" if findings else "ok")
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main())
