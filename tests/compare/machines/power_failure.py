"""The power failure of a whole machine."""

import signal
import time
from contextlib import ExitStack
from dataclasses import dataclass
from enum import Enum

from faults.deployment import address_of, machine_of
from faults.host import CONFIG_FILE, Host
from faults.schedule import Fault
from faults.stage import Stage

STATE_FILES = ("nodes.conf*", "group-*.conf")


class Files(Enum):
    """The files with which a machine boots."""

    SYNCED = "with its synced data"
    # These include nodes.conf, a voter's file, and what the Sentinels have rewritten.
    CONFIGURATION = "with only its configuration files"
    # The servers and Sentinels get their first configuration again.
    NONE = "with empty directories"


@dataclass(frozen=True)
class PowerFailure(Fault):
    """Hits the machine of `host`. The machine sends nothing, and forgets its connections."""

    files: Files = Files.SYNCED
    # How long after the processes the network returns.
    network_seconds: float = 0

    def __str__(self) -> str:
        network = f", and has no network for {self.network_seconds:g} s" if self.network_seconds else ""
        return f"{machine_of(self.host)} loses power, boots after {self.seconds:g} s {self.files.value}{network}"

    def perform(self, stage: Stage) -> None:
        machine = machine_of(self.host)
        hosts = [host for host in stage.hosts.values() if machine_of(host.name) == machine]
        with ExitStack() as stack:
            for host in hosts:
                stack.enter_context(host.control)
            for host in hosts:
                host.signal(signal.SIGSTOP)
            boot = stage.journal.now() + self.seconds
            stage.network.unplug(machine)
            for host in hosts:
                host.kill()
                self._lose_files(stage, host)
            stage.journal.sleep_until(boot)
            if self.network_seconds:
                drops = [f"ip {end} {address_of(machine)} drop" for end in ("saddr", "daddr")]
                stack.enter_context(stage.network.firewall(drops))
            stage.network.plug(machine)
            for host in hosts:
                if self.files is not Files.SYNCED:
                    host.empty_boots.append(stage.journal.now())
                host.start()
            time.sleep(self.network_seconds)

    def _lose_files(self, stage: Stage, host: Host) -> None:
        for name, (written, synced) in host.disk.lose_unsynced_data().items():
            stage.journal.note(f"{host.name} loses writes to {name}, which had {written} bytes and has {synced}")
        if self.files is Files.CONFIGURATION:
            kept = [path.name for pattern in STATE_FILES for path in host.disk.directory.glob(pattern)]
            host.disk.delete("*", keeps=[CONFIG_FILE, *kept])
        elif self.files is Files.NONE:
            host.disk.delete("*")
            host.has_lost_directory = True
