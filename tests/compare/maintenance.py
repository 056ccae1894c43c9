"""Runs redis-py, node-redis and ioredis during planned maintenance of a cluster with default settings.

The exit code is 1 if a client of the first server gets an error, loses a write, or stalls for more than a second.
"""

import argparse
import json
import os
import re
import shlex
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

from harness.connection import HOST
from harness.process import Process, run
from harness.server import Server, temporary_folder
from harness.waiting import require, wait_until, wait_until_passes
from one_address.workers import CLIENTS, NODE_MODULES, PYTHON

LIBRARIES = {
    "redis-py": [PYTHON, str(CLIENTS / "redis_py_maintenance.py")],
    "node-redis": ["node", str(CLIENTS / "maintenance.js"), "node-redis"],
    "ioredis": ["node", str(CLIENTS / "maintenance.js"), "ioredis"],
}
LONGEST_STALL_SECONDS = 1
# The clients keep running for this long after an event, so that late errors count.
AFTERMATH_SECONDS = 3


class Cluster:
    """Three masters with a replica each. `tool` is the Balas program that manages them."""

    def __init__(self, cleanup: ExitStack, program: Path, tool: Path) -> None:
        self._cleanup, self._tool = cleanup, tool
        self.nodes = [Server.temporary(cleanup, program, ["cluster-enabled yes"]) for _ in range(6)]
        addresses = [f"{HOST}:{node.port}" for node in self.nodes]
        self._seed = addresses[0]
        run(str(tool), "cluster", "create", *addresses, "--replicas", "1", "--yes")
        wait_until_passes(lambda: self._manage("check"))

    def _manage(self, command: str, *options: str) -> None:
        run(str(self._tool), "cluster", command, self._seed, *options)

    def _masters(self) -> list[Server]:
        def is_master(node: Server) -> bool:
            with closing(node.connect()) as connection:
                return connection.info()["role"] == "master"

        return list(filter(is_master, self.nodes))

    def stop_master(self) -> None:
        """The master stays down."""
        require(self._masters()[0].process.stop(), "the master has not ended in good order")

    def restart(self) -> None:
        # The nodes are children of this process, so the tool's command asks for each restart with a file.
        requests = temporary_folder(self._cleanup)
        command = f"touch {shlex.quote(str(requests))}/$BALAS_PORT"
        with ThreadPoolExecutor(1) as pool:
            tool = pool.submit(self._manage, "restart", "--command", command, "--yes")
            while not tool.done():
                wait_until("the tool goes on", lambda: tool.done() or any(requests.iterdir()))
                for node in self.nodes:
                    if (request := requests / str(node.port)).exists():
                        request.unlink()
                        require(node.process.stop(), "a node has not ended in good order")
                        node.start()
        tool.result()

    def reshard(self) -> None:
        self._manage("rebalance", "--weight", f"{HOST}:{self._masters()[0].port}=4", "--yes")


EVENTS: dict[str, Callable[[Cluster], None]] = {
    "sigterm": Cluster.stop_master,
    "restart": Cluster.restart,
    "reshard": Cluster.reshard,
}


@dataclass(frozen=True)
class Report:
    errors: list[str]
    lost: int
    stall: float

    @staticmethod
    def total(reports: list["Report"]) -> "Report":
        errors = [error for report in reports for error in report.errors]
        return Report(errors, sum(report.lost for report in reports), max(report.stall for report in reports))

    def show(self, client: str) -> None:
        print(f"    {client:10} {len(self.errors):3} errors, {self.lost} writes lost, longest stall {self.stall:.2f} s")
        kinds = Counter(re.sub(rf"{HOST}:\d+", "ADDRESS", error)[:160] for error in self.errors)
        for error, count in sorted(kinds.items()):
            print(f"        {count} x {error}")
        sys.stdout.flush()


class Application:
    """A client program. It creates the file `ready`, runs until the file `stop` exists, and then writes `report`."""

    def __init__(self, cleanup: ExitStack, library: str, env: dict[str, str]) -> None:
        """`env` has the PORTS of a cluster, or those of Sentinels with MASTER_NAME, PASSWORD and PROTOCOL."""
        self.library, self.folder = library, temporary_folder(cleanup)
        env = os.environ | {"NODE_PATH": NODE_MODULES, "PYTHONDONTWRITEBYTECODE": "1"} | env
        self._process = Process(LIBRARIES[library], self.folder, self.folder / "log", env)
        cleanup.callback(self._process.kill)

    def wait_for(self, file: str) -> None:
        path = self.folder / file
        wait_until(f"{self.library} writes {file}", lambda: path.exists() or self._process.poll() is not None)
        require(path.exists(), (self.folder / "log").read_text())

    def stop(self) -> None:
        (self.folder / "stop").touch()

    def report(self) -> Report:
        wait_until(f"{self.library} ends", lambda: self._process.poll() is not None)
        self.wait_for("report")
        return Report(**json.loads((self.folder / "report").read_text()))


def compare(program: Path, event: str, options: argparse.Namespace) -> bool:
    print(f"{program}, {event}", flush=True)
    with ExitStack() as cleanup:
        cluster = Cluster(cleanup, program.absolute(), options.balas.absolute())
        env = {"PORTS": ",".join(str(node.port) for node in cluster.nodes)}
        applications = [Application(cleanup, library, env) for library in LIBRARIES]
        for application in applications:
            application.wait_for("ready")
        EVENTS[event](cluster)
        time.sleep(AFTERMATH_SECONDS)
        for application in applications:
            application.stop()
        reports = {application.library: application.report() for application in applications}
    for library, report in reports.items():
        report.show(library)
    total = Report.total(list(reports.values()))
    return not total.errors and not total.lost and total.stall <= LONGEST_STALL_SECONDS


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/compare/maintenance", description=__doc__)
    add = parser.add_argument
    add("balas", type=Path)
    add("others", type=Path, nargs="*", help="servers whose results are only printed")
    add("--event", choices=EVENTS, action="append", help="run only this event")
    add("--rounds", type=int, default=1, help="how often each event happens (default: 1)")
    options = parser.parse_args()
    # These clean up, as Ctrl-C does.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    findings = set()
    for event in options.rounds * (options.event or list(EVENTS)):
        if not compare(options.balas, event, options):
            findings.add(event)
        for other in options.others:
            compare(other, event, options)
    print(f"NOTICED: {', '.join(sorted(findings))}" if findings else "ok")
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main())
