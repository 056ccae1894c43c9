"""What operators do to data directories: insert a dump, empty one, roll it back, or clone it."""

import shutil
import signal
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from enum import Enum
from functools import partial
from pathlib import Path
from random import Random

from faults import administration
from faults.client import Client, ask
from faults.deployment import MASTER_NAME, SERVER_PORT, address_of
from faults.full_restart import (
    LARGE_KEY_BYTES,
    LARGE_KEYS,
    LAST_WRITES,
    Start,
    Stop,
    describe_steps,
    perform_steps,
    wait_for_writes,
)
from faults.host import CONFIG_FILE, Host
from faults.schedule import Fault, Schedule
from faults.stage import Stage
from faults.writer import CONNECT_SECONDS, INTERVAL_SECONDS, REPLY_SECONDS
from harness.connection import HOST, Connection
from harness.process import Process
from harness.waiting import ServerFailure, require, wait_until_passes

# A key of the first shard that only the dump and the snapshots have. It is too short to be compressed in an RDB file.
MARKER = "{b}restored"
# A write is given up after this time.
PROBE_SECONDS = 15
# A shard that has never had a key gets the timeout plus this time to serve a dump, before its clients begin to write.
IMPORT_SECONDS = 15
RESTORE_ADVICE = "this-backup-is-right"


class OperatorAction(Fault):
    @staticmethod
    def of(schedule: Schedule) -> "OperatorAction | None":
        return next((fault for _, fault in schedule.faults if isinstance(fault, OperatorAction)), None)


class Change(Enum):
    # An AOF is deleted, because it has priority.
    DUMP = "copy a dump into"
    # The configuration and nodes.conf stay.
    ONLY_DUMP = "leave only a dump in"
    EMPTY = "empty"
    # The configuration stays.
    ROLLBACK = "roll back"


@dataclass(frozen=True, kw_only=True)
class DirectoryChange(OperatorAction):
    """Stops hosts, changes the directories of some in the first shard, and starts them all."""

    host: str = "a0"
    # Between the last stop and the first start.
    seconds: float = 0
    change: Change
    targets: tuple[str, ...]
    stops: tuple[Stop, ...]
    starts: tuple[Start, ...]
    # Whether a planned failover precedes the stops. It follows the snapshots.
    changes_roles: bool = False

    def __str__(self) -> str:
        parts = [
            *(["take snapshots"] if self.change is Change.ROLLBACK else []),
            *(["fail over"] if self.changes_roles else []),
            f"stop {describe_steps(self.stops)}",
            f"{self.change.value} the directory of {' '.join(self.targets)}",
            f"after {self.seconds:g} s start {describe_steps(self.starts)}",
        ]
        return "; ".join(parts)

    @property
    def loads_slowly(self) -> bool:
        return any(start.load_seconds for start in self.starts)

    def prepare(self, stage: Stage) -> None:
        if self.change is Change.ROLLBACK:
            self._take_snapshots(stage)
        elif self.change is not Change.EMPTY:
            with _single_server(stage.mixed_program, _backup_of(stage.hosts[self.host])) as server:
                server.call("SET", MARKER, 1)
                for number in range(LARGE_KEYS if self.loads_slowly else 0):
                    server.call("SET", f"{MARKER}{number}", Random(number).randbytes(LARGE_KEY_BYTES))
                server.call("SAVE")
        if self.changes_roles:
            _fail_over(stage)

    def perform(self, stage: Stage) -> None:
        with ThreadPoolExecutor(len(stage.hosts)) as pool:
            perform_steps(stage, pool, self.stops)
            for name in self.targets:
                self._change_directory(stage, stage.hosts[name])
            time.sleep(self.seconds)
            _start_probes(stage, [start.host for start in self.starts if start.host in stage.deployment.servers])
            perform_steps(stage, pool, self.starts)
        if stage.deployment.is_unused:
            hosts, seconds = stage.deployment.shards[0].hosts, stage.deployment.timeout_seconds + IMPORT_SECONDS
            with suppress(ServerFailure):
                wait_until_passes(lambda: require(all(map(_has_marker, hosts)), "the dump is not served"), seconds)

    def observe(self, stage: Stage) -> None:
        record = stage.operator
        record.holders = [host for host in stage.deployment.shards[0].hosts if _has_marker(host)]
        record.keepers = [host for host in record.restored_masters if _has_kept_files(stage, stage.hosts[host])]
        stage.journal.note(f"the restored data is in memory on {record.holders}, and set aside on {record.keepers}")

    def _take_snapshots(self, stage: Stage) -> None:
        def take(host: Host) -> None:
            if stage.deployment.persistence.has_snapshots:
                ask(host.name, "SAVE")
            _copy_running(host, _backup_of(host))
            files = [path for path in _backup_of(host).rglob("*") if path.is_file()]
            require(any(MARKER.encode() in path.read_bytes() for path in files), f"{host.name} does not save a key")

        ask(self.host, "SET", MARKER, 1)
        for name in self.targets:
            wait_until_passes(partial(take, stage.hosts[name]))
        ask(self.host, "DEL", MARKER)
        wait_for_writes(stage, self.host, LAST_WRITES)

    def _change_directory(self, stage: Stage, host: Host) -> None:
        host.note_data_loss()
        if self.change is Change.EMPTY:
            host.disk.delete("*")
            host.has_lost_directory = True
            return
        if self.change is Change.ROLLBACK:
            host.disk.delete("*", keeps=[CONFIG_FILE])
            shutil.copytree(_backup_of(host), host.disk.directory, dirs_exist_ok=True)
        else:
            host.disk.delete("appendonlydir" if self.change is Change.DUMP else "*", keeps=[CONFIG_FILE, "nodes.conf"])
            shutil.copy(_backup_of(stage.hosts[self.host]) / "dump.rdb", host.disk.directory)
        if _starts_as_master(stage, host):
            stage.operator.restored_masters.append(host.name)


@dataclass(frozen=True, kw_only=True)
class Cloning(OperatorAction):
    """Runs copies of running hosts at other addresses for a while. Under Sentinel, they are single servers."""

    host: str = "a0"
    # One for each of `Deployment.clones`.
    originals: tuple[str, ...]

    def __str__(self) -> str:
        return f"clones of {' '.join(self.originals)} run at other addresses for {self.seconds:g} s"

    def perform(self, stage: Stage) -> None:
        clones = stage.deployment.clones
        with ExitStack() as running:
            for original, name in zip(self.originals, clones, strict=True):
                clone = stage.hosts[name]
                running.enter_context(clone.control)
                _copy_running(stage.hosts[original], clone.disk.directory)
                clone.start()
                running.callback(clone.kill)
            _start_probes(stage, clones)
            end = stage.journal.now() + self.seconds
            while stage.journal.now() < end:
                _look_for_clones(stage)
                time.sleep(administration.POLL_SECONDS)


def _backup_of(host: Host) -> Path:
    folder = host.log.with_suffix(".backup")
    folder.mkdir(exist_ok=True)
    return folder


def _copy_running(host: Host, target: Path) -> None:
    """Makes `target` a point-in-time copy of the host's directory, without the configuration."""
    shutil.rmtree(target)
    host.signal(signal.SIGSTOP)
    time.sleep(INTERVAL_SECONDS)
    shutil.copytree(host.disk.directory, target, ignore=shutil.ignore_patterns(CONFIG_FILE))
    host.signal(signal.SIGCONT)


def _fail_over(stage: Stage) -> None:
    shard = stage.deployment.shards[0]
    if stage.deployment.is_cluster:
        ask(shard.hosts[1], "CLUSTER", "FAILOVER")
    else:
        wait_until_passes(lambda: ask(stage.deployment.sentinels[0], "SENTINEL", "FAILOVER", MASTER_NAME))
    wait_until_passes(lambda: require(administration.check(stage)[shard] != shard.hosts[0], "the master stays"))
    wait_for_writes(stage, administration.check(stage)[shard], LAST_WRITES)


def _starts_as_master(stage: Stage, host: Host) -> bool:
    if stage.deployment.is_cluster:
        return "myself,master" in (host.disk.directory / "nodes.conf").read_text()
    lines = (host.disk.directory / CONFIG_FILE).read_text().splitlines()
    if stage.deployment.resets_config:
        lines = stage.deployment.config(host.name)
    return not any(line.startswith("replicaof ") for line in lines)


@contextmanager
def _single_server(program: Path, folder: Path, *options: str) -> Iterator[Connection]:
    """Runs a server on the router, where no host can reach it, and connects when it has loaded its files."""

    def ping() -> None:
        try:
            with closing(Connection(SERVER_PORT, PROBE_SECONDS)) as connection:
                connection.call("PING")
        except OSError as error:
            raise ServerFailure(f"{program} does not start in {folder}: {error}") from error

    process = Process([program, "--bind", HOST, *options], folder, folder / "log")
    try:
        wait_until_passes(ping, PROBE_SECONDS, INTERVAL_SECONDS)
        with closing(Connection(SERVER_PORT, PROBE_SECONDS)) as connection:
            yield connection
    finally:
        process.kill()


def _has_marker(host: str) -> bool:
    with suppress(ServerFailure):
        # Unlike EXISTS, KEYS is not redirected.
        return bool(ask(host, "KEYS", MARKER))
    return False


def _has_kept_files(stage: Stage, host: Host) -> bool:
    """Whether the log has the advice, and a server finds the restored data in a directory that was set aside."""
    if RESTORE_ADVICE not in host.log.read_text(errors="replace"):
        return False
    options = ["--appendonly", "yes" if stage.deployment.persistence.has_aof else "no"]
    for folder in host.disk.directory.glob("replaced-data-*/**/"):
        with tempfile.TemporaryDirectory(dir=host.log.parent) as copy, suppress(ServerFailure):
            shutil.copytree(folder, copy, dirs_exist_ok=True)
            with _single_server(host.program, Path(copy), *options) as server:
                if server.call("GET", MARKER):
                    return True
    return False


def _start_probes(stage: Stage, hosts: Sequence[str]) -> None:
    for host in hosts:
        threading.Thread(target=_probe, args=(stage, host), daemon=True).start()


def _probe(stage: Stage, host: str) -> None:
    """Measures how long writes wait for any reply. They create no key, so an unused shard stays unused."""
    shards, waits = stage.deployment.shards, stage.operator.waits
    tag = next((shard.tag for shard in shards if host in shard.hosts), shards[0].tag)
    while True:
        with suppress(OSError, ServerFailure), closing(Client(host, CONNECT_SECONDS)) as client:
            client.socket.settimeout(PROBE_SECONDS)
            sent = stage.journal.now()
            try:
                client.ask("SET", f"{tag}absent", 1, "XX")
            finally:
                waits.append(seconds := stage.journal.now() - sent)
                if seconds > REPLY_SECONDS:
                    stage.journal.note(f"    {host} has held a write for {seconds:.1f} s")
        time.sleep(administration.POLL_SECONDS)


def _look_for_clones(stage: Stage) -> None:
    deployment, misled = stage.deployment, stage.operator.misled
    question = ["CLUSTER", "SLOTS"] if deployment.is_cluster else ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER_NAME]
    for host in set(deployment.sentinels or deployment.servers) - misled:
        with suppress(ServerFailure):
            if addresses := set(map(address_of, deployment.clones)).intersection(ask(host, *question)):
                stage.journal.note(f"    {host} sends clients to {' '.join(sorted(addresses))}")
                misled.add(host)
