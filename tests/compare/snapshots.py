"""The background events that take a snapshot."""

import os
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import ClassVar

from harness.connection import HOST, Connection, encode
from harness.process import Process
from harness.server import temporary_folder
from harness.waiting import ServerFailure
from scenario import Part, Scenario
from stage import Action, Stage

# A slow disk or link needs about this share of the run for the data.
SLOW_SHARE = 0.8
# About what the kernel adds to a short sleep.
SLEEP_OVERHEAD_MICROS = 60


class Snapshot(Part):
    is_background_work = True

    def fits(self, scenario: Scenario) -> bool:
        return not scenario.has(Snapshot) and not scenario.settings.saves_often


def _key_save_delay(stage: Stage, keys: int) -> int:
    """Returns the `rdb-key-save-delay` with which a snapshot takes the same time on each server.

    Balas adds the delays up. A stock server sleeps after each key, which takes longer than a short delay. With a
    negative value, it sleeps once in so many keys.
    """
    micros = 1e6 * SLOW_SHARE * stage.seconds / max(1, keys)
    if stage.program.is_balas:
        return round(micros)
    if micros > SLEEP_OVERHEAD_MICROS + 1:
        return round(micros - SLEEP_OVERHEAD_MICROS)
    return -round(SLEEP_OVERHEAD_MICROS / micros)


def _slow_down_snapshots(stage: Stage, admin: Connection) -> None:
    """Belongs to the action, because other events add keys after this one is prepared."""
    admin.call("CONFIG", "SET", "rdb-key-save-delay", _key_save_delay(stage, int(admin.info("keyspace")["keys"])))


@dataclass(frozen=True)
class FileSnapshot(Snapshot):
    COMMAND: ClassVar[str]
    # The fields of INFO.
    IN_PROGRESS: ClassVar[tuple[str, ...]]
    STATUS: ClassVar[str]

    is_disk_slow: bool

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(is_disk_slow=rng.random() < 0.6)

    def __str__(self) -> str:
        return f"{self.COMMAND}{' on a slow disk' if self.is_disk_slow else ''}"

    def prepare(self, stage: Stage) -> Action:
        return partial(self.perform, stage, stage.connect())

    def perform(self, stage: Stage, admin: Connection) -> None:
        def has_ended() -> bool:
            info = admin.info("persistence")
            return all(info[field] == "0" for field in self.IN_PROGRESS)

        stage.wait_until("no other one is in progress", has_ended)
        if self.is_disk_slow:
            _slow_down_snapshots(stage, admin)
        admin.call(self.COMMAND)
        stage.wait_until(f"{self.COMMAND} has ended", has_ended)
        if admin.info("persistence")[self.STATUS] != "ok":
            raise ServerFailure(f"{self.COMMAND} has failed")


class Save(FileSnapshot):
    COMMAND = "BGSAVE"
    IN_PROGRESS = ("rdb_bgsave_in_progress",)
    STATUS = "rdb_last_bgsave_status"


class Rewrite(FileSnapshot):
    COMMAND = "BGREWRITEAOF"
    IN_PROGRESS = ("aof_rewrite_in_progress", "aof_rewrite_scheduled")
    STATUS = "aof_last_bgrewrite_status"


def _snapshot_chunks(link: Connection) -> Iterator[bytes]:
    """Yields what follows PSYNC, up to the end of the snapshot."""
    start = b""
    while not (header := re.search(rb"\$(?:EOF:(.{40})|(\d+))\r\n", start)):
        if start.lstrip().startswith(b"-"):
            raise ServerFailure(start.decode(errors="replace").strip())
        start += link.receive()
    end_mark, length = header.groups()
    window = start[header.end() :]
    received = len(window)
    while end_mark not in window if end_mark else received < int(length):
        chunk = link.receive()
        window, received = window[-40:] + chunk, received + len(chunk)
        yield chunk


@dataclass(frozen=True)
class FullSync(Snapshot):
    """The replica is a connection that discards what it reads, so that only the master uses the machine."""

    is_diskless: bool

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(is_diskless=rng.random() < 0.8)

    def __str__(self) -> str:
        return f"a {'diskless ' if self.is_diskless else ''}full sync over a slow link"

    def prepare(self, stage: Stage) -> Action:
        link = stage.connect()
        link.limit_receive_buffer()
        link.call("CONFIG", "SET", "repl-diskless-sync", "yes" if self.is_diskless else "no")
        link.call("REPLCONF", "capa", "eof", "capa", "psync2")
        if "valkey_version" in (info := link.info("server")):
            # Valkey sends fields that expire only to a replica that names its version.
            link.call("REPLCONF", "version", info["valkey_version"])
        bytes_per_second = stage.data.payload_bytes / (SLOW_SHARE * stage.seconds)
        has_snapshot = False

        def sync() -> None:
            nonlocal has_snapshot
            link.send(encode(["PSYNC", "?", -1]))
            for _ in stage.throttled(_snapshot_chunks(link), bytes_per_second):
                pass
            has_snapshot = True

        def follow() -> None:
            while not has_snapshot:
                stage.sleep(0.02)
            acknowledged = 0.0
            while not stage.stopped.is_set():
                if time.monotonic() > acknowledged + 0.1:
                    link.send(encode(["REPLCONF", "ACK", 0]))
                    acknowledged = time.monotonic()
                if link.has_input(0.02):
                    link.receive()

        stage.companions.append(follow)
        return sync


def _backup_command(stage: Stage, folder: Path) -> list[str | Path]:
    program, address = stage.program.path, ["-h", HOST, "-p", str(stage.server.port)]
    if stage.program.is_balas:
        return [program, "backup", *address, folder]
    return [program.with_name(program.name.replace("-server", "-cli")), *address, "--rdb", folder / "dump.rdb"]


@dataclass(frozen=True)
class Backup(Snapshot):
    """Each server is saved with its own tool. The memory and the CPU time are those of the server alone."""

    is_slow: bool

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(is_slow=rng.random() < 0.6)

    def __str__(self) -> str:
        return f"a {'slow ' if self.is_slow else ''}backup over the network, with `balas backup` or the cli's `--rdb`"

    def fits(self, scenario: Scenario) -> bool:
        # `valkey-cli --rdb` fails if a field has an expiry time.
        return super().fits(scenario) and not scenario.has_expiring_fields()

    def prepare(self, stage: Stage) -> Action:
        admin = stage.connect()
        folder = temporary_folder(stage.cleanup)
        command = _backup_command(stage, folder)

        def save() -> None:
            if self.is_slow:
                _slow_down_snapshots(stage, admin)
            # Variables such as REDISCLI_AUTH must not reach the tool.
            tool = Process(command, folder, Path(os.devnull), env={})
            stage.cleanup.callback(tool.kill)
            stage.wait_until("the backup has ended", lambda: tool.poll() is not None)
            if tool.returncode != 0:
                raise ServerFailure("the tool has failed")

        return save
