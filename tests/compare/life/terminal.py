"""Runs the commands of an operator: with the fault of the step, and once more if they fail."""

import itertools
import math
import os
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random

from harness.process import Process
from harness.waiting import require, wait_until
from life.cluster import Cluster
from life.scenario import OF_TOOL, Fault, Step
from life.settings import FOLDER, endpoint
from life.victim import Victim

TOOL_SECONDS = 400
OBSERVE_SECONDS = 0.3
SHORT_FAULT_SECONDS = 3
# The share of the faults of nodes that begin before the command.
EARLY_SHARE = 0.15
TOOL_NUMBERS = itertools.count(1)


class Tool:
    """A running `balas` command, whose questions are answered with yes."""

    def __init__(self, cluster: Cluster, program: Path, line: str) -> None:
        self._journal, self._line, self._log = cluster.journal, line, FOLDER / f"tool-{next(TOOL_NUMBERS)}"
        self._journal.note(f"$ balas {line}")
        environment = {"PATH": os.environ["PATH"]} | cluster.settings.tool_environment
        environment |= cluster.store.environment if cluster.store else {}
        script = f'exec "$0" {line} <<END\nyes\nyes\nyes\nEND'
        self.process = Process(["sh", "-c", script, program], FOLDER, self._log, environment)

    @property
    def output(self) -> str:
        return self._log.read_text(errors="replace")

    def has_ended(self, within_seconds: float) -> bool:
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(within_seconds)
        return self.process.returncode is not None

    def succeeds(self) -> bool:
        has_ended = self.has_ended(TOOL_SECONDS)
        lines = [line[:300] for line in self.output.splitlines() if line and "ing slot " not in line]
        self._journal.note("\n        ".join([f"exit code {self.process.returncode}", *lines[-40:]]))
        require(has_ended and "panicked" not in self.output, f"a tool hangs or panics: {self}")
        return self.process.returncode == 0

    def __str__(self) -> str:
        return f"balas {self._line}: {' | '.join(self.output.splitlines()[-3:])[-600:]}"


class Terminal:
    """Lasts for one step."""

    def __init__(self, cluster: Cluster, program: Path, step: Step, rng: Random) -> None:
        self.step, self.begin = step, cluster.journal.now()
        self._cluster, self._program, self._rng = cluster, program, rng
        # The faults that have begun before their command ended.
        self.hits = 0

    def start(self, line: str) -> Tool:
        """`{any}` in the line stands for the address of a member."""
        entry = endpoint(self._rng.choice(self._cluster.members))
        return Tool(self._cluster, self._program, line.replace("{any}", entry))

    def require(self, line: str) -> str:
        """Runs a command once, without a fault."""
        tool = self.start(line)
        require(tool.succeeds(), str(tool))
        return tool.output

    def victim(self, host: str) -> Victim:
        return Victim(self._cluster, host, self.begin)

    def run(
        self, line: str, involved: Sequence[str] = (), seconds: float = 1, is_done: Callable[[], bool] | None = None
    ) -> str:
        """Returns the output of all runs. The fault prefers the `involved` hosts, and begins within `seconds`.

        `is_done` replaces the exit code, for a command that refuses to do its work twice.
        """
        fault, delay = self.step.fault, seconds * math.exp(self._rng.uniform(-4, 0))
        if fault and fault not in OF_TOOL:
            hosts = involved if involved and self._rng.random() < 0.6 else self._cluster.members
            victim = self.victim(self._rng.choice(hosts))
            tool = self._start_with_fault(line, victim, fault, delay)
            has_succeeded = tool.succeeds()
            victim.await_recovery()
        else:
            tool = self._start_work(line)
            if fault and not tool.has_ended(delay):
                self._cluster.journal.note(f"FAULT: {fault.value}")
                tool.process.send_signal(signal.SIGKILL if fault is Fault.TOOL_KILL else signal.SIGINT)
                self.hits += 1
            has_succeeded = tool.succeeds()
        if is_done() if is_done else has_succeeded:
            return tool.output
        wait_until("no node restarts", lambda: not any(FOLDER.glob("restart-*")))
        again = self.start(line)
        require(again.succeeds(), f"a tool fails again: {again}")
        return tool.output + again.output

    def _start_work(self, line: str) -> Tool:
        """Returns when a command that prints a plan has done so."""
        tool = self.start(line)
        if line.startswith(("change ", "cluster ", "restore ")):
            wait_until("the tool prints its plan", lambda: tool.output or tool.has_ended(0), 0.01)
        self._cluster.command_begin = self._cluster.journal.now()
        return tool

    def _start_with_fault(self, line: str, victim: Victim, fault: Fault, delay: float) -> Tool:
        settings, now = self._cluster.settings, self._cluster.journal.now
        tool, moment = None if self._rng.random() < EARLY_SHARE else self._start_work(line), now() + delay
        while tool and not tool.has_ended(min(OBSERVE_SECONDS, moment - now())) and now() < moment:
            victim.observe()
        is_long = self._rng.random() < settings.scenario.long_fault_share
        with victim.suffering(fault, self.step.operation.keeps_replicas):
            tool = tool or self.start(line)
            self.hits += not tool.has_ended(0)
            time.sleep(is_long * settings.timeout_seconds + self._rng.uniform(0, SHORT_FAULT_SECONDS))
        return tool
