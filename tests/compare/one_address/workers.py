"""A worker and a producer of each queue. They record their jobs in the files `done` and `added`.

Each line has a job's number and the time. The file `errors` has the errors that have reached the application.
"""

import math
import os
from contextlib import ExitStack, suppress
from itertools import pairwise
from pathlib import Path

from harness import ROOT
from harness.process import Process
from harness.server import temporary_folder
from harness.waiting import Failure, require, wait_until_passes

CLIENTS = ROOT / "tests/clients"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
PYTHON = os.environ.get("BALAS_PYTHON", str(TARGET / "python/bin/python"))
NODE_MODULES = os.environ.get("BALAS_NODE_MODULES", str(TARGET / "node/node_modules"))
BULLMQ = ["node", str(CLIENTS / "bullmq_jobs.js")]
# The commands of the worker and of the producer.
COMMANDS = {
    "Celery": (
        [PYTHON, "-m", "celery", "-A", "queue_jobs", "worker", "-c", "1"],
        [PYTHON, "-m", "queue_jobs", "celery"],
    ),
    # With the module as its settings, it reads REDIS_URL or SENTINEL, and does not import it for each job.
    "RQ": ([PYTHON, "-m", "rq.cli", "worker", "-c", "queue_jobs"], [PYTHON, "-m", "queue_jobs", "rq"]),
    "BullMQ": ([*BULLMQ, "work"], [*BULLMQ, "produce"]),
}
# A job that has not run after this time counts as lost.
DRAIN_SECONDS = 15


class Queue:
    def __init__(self, cleanup: ExitStack, name: str, env: dict[str, str]) -> None:
        """`env` has REDIS_URL, or the variables that `maintenance.Application` takes for Sentinels."""
        self.name, self._cleanup, self.folder = name, cleanup, temporary_folder(cleanup)
        paths = {"PYTHONPATH": str(CLIENTS), "PYTHONDONTWRITEBYTECODE": "1", "NODE_PATH": NODE_MODULES}
        self._env = os.environ | paths | env
        self._lost: set[int] = set()
        self._start()

    def _start(self) -> None:
        self._worker, self._producer = (
            Process(command, self.folder, self.folder / log, self._env)
            for command, log in zip(COMMANDS[self.name], ["worker.log", "producer.log"], strict=True)
        )
        self._cleanup.callback(self._worker.kill)
        self._cleanup.callback(self._producer.kill)

    def _lines(self, file: str) -> list[str]:
        path = self.folder / file
        return path.read_text().splitlines() if path.exists() else []

    def jobs(self, file: str) -> set[int]:
        return {int(line.split()[0]) for line in self._lines(file)}

    def errors(self) -> list[str]:
        return self._lines("errors")

    def longest_stall(self, begin: float) -> float:
        """Returns the longest time without a finished job since this Unix time."""
        moments = [float(line.split()[1]) for line in self._lines("done")]
        gaps = pairwise([begin, *(moment for moment in moments if moment > begin)])
        return max((later - earlier for earlier, later in gaps), default=math.inf)

    def has_exited(self) -> bool:
        return self._worker.poll() is not None

    def produce(self) -> None:
        (self.folder / "on").touch()

    def runs_new_job(self) -> bool:
        last = max(self.jobs("added"), default=0)
        self.produce()

        def has_run() -> bool:
            return max(self.jobs("done"), default=0) > last + 1

        with suppress(Failure):
            wait_until_passes(lambda: require(has_run() or self.has_exited(), "no job runs"))
        return has_run()

    def restart(self) -> str:
        """Does what a supervisor or an operator would do. Returns what had happened to the worker."""
        state = "has exited" if self.has_exited() else "got no job"
        self._worker.kill()
        self._producer.kill()
        lines = self._lines("worker.log") or self._lines("errors")
        last_error = [line[:160] for line in lines if "error" in line.lower()][-1:]
        self._start()
        return ": ".join([f"the {self.name} worker {state}", *last_error])

    def drain(self, seconds: float = DRAIN_SECONDS) -> int:
        """Stops the producer, and waits for the worker. Returns how many more acknowledged jobs have not run."""
        (self.folder / "on").unlink(missing_ok=True)

        def pending() -> set[int]:
            return self.jobs("added") - self.jobs("done") - self._lost

        try:
            wait_until_passes(lambda: require(not pending(), "jobs are pending"), seconds)
        except Failure:
            self._lost |= (lost := pending())
            return len(lost)
        return 0
