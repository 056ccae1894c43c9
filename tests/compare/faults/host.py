"""The process of a host. If it ends by itself, it is started again, as systemd or Kubernetes would do."""

import signal
import threading
import time
from pathlib import Path

from faults.deployment import Deployment, Persistence, is_sentinel, machine_of
from faults.disk import Disk
from faults.journal import Journal
from harness.compression import compression_directives
from harness.process import Process
from harness.server import plain_bus_directives

# Longer than the default of `shutdown-timeout`.
GRACE_SECONDS = 12
RESTART_SECONDS = 1
CONFIG_FILE = "server.conf"


class Host:
    def __init__(self, name: str, program: Path, deployment: Deployment, disk: Disk, log: Path, journal: Journal):
        self.name, self.program, self.disk, self.log = name, program, disk, log
        self._deployment, self._journal = deployment, journal
        # Held by the fault that controls the process.
        self.control = threading.Lock()
        # The moments at which it has lost what it had in memory, without a file that has it all.
        self.data_losses: list[float] = []
        # These, and each other end after which its settings do not promise that it has it all.
        self.possible_losses: list[float] = []
        # The moments at which its machine has booted without its data files.
        self.empty_boots: list[float] = []
        # How often it has ended by itself, without a full disk as a reason.
        self.crashes = 0
        self.has_lost_directory = False
        self.is_gone = False
        self._process: Process | None = None

    def start(self, *options: str) -> None:
        monitors = is_sentinel(self.name) and not self._deployment.is_group
        config = self.disk.directory / CONFIG_FILE
        resets_config = self._deployment.resets_sentinel_config if monitors else self._deployment.resets_config
        if resets_config or not config.exists():
            further = () if monitors else (*compression_directives(self.program), *plain_bus_directives(self.program))
            self.disk.write(config, "\n".join([*self._deployment.config(self.name), *further, ""]))
        role = ["--sentinel"] if monitors else []
        command = ["env", *self.disk.environment, str(self.program), str(config), *role, *options]
        self._process = Process(command, self.disk.directory, self.log, network=machine_of(self.name))
        self._journal.note(f"{self.name} starts")

    def signal(self, number: signal.Signals) -> None:
        """Sends a signal to the server and its child processes."""
        assert self._process
        self._process.signal_all(number)

    def kill(self) -> None:
        self._end(is_orderly=False)

    def stop(self) -> None:
        assert self._process
        self._end(is_orderly=self._process.stop(GRACE_SECONDS))

    def note_data_loss(self) -> None:
        self.data_losses.append(self._journal.now())
        self.possible_losses.append(self._journal.now())

    def _end(self, is_orderly: bool) -> None:
        assert self._process
        self._process.kill()
        self._journal.note(f"{self.name} has ended with {self._process.wait()}")
        self._process = None
        persistence = self._deployment.persistence
        if not (persistence.has_aof or (is_orderly and persistence.has_snapshots)):
            self.note_data_loss()
        elif not (is_orderly or persistence is Persistence.ALWAYS):
            self.possible_losses.append(self._journal.now())

    def supervise(self) -> None:
        while True:
            time.sleep(RESTART_SECONDS)
            with self.control:
                if self._process and self._process.poll() is not None:
                    self.crashes += self._process.returncode != 1 or not self.disk.has_been_full
                    self.kill()
                    self.start()
