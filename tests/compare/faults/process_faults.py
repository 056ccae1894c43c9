"""Faults of processes, and FLUSHALL."""

import signal
import time
from contextlib import closing, suppress
from dataclasses import dataclass
from enum import Enum
from random import Random

from faults.client import Client, ask
from faults.deployment import MASTER_NAME, SENTINELS, Deployment
from faults.disk import DATA_FILES
from faults.schedule import Fault
from faults.stage import Flushed, Stage
from faults.writer import INTERVAL_SECONDS, REPLY_SECONDS
from harness.waiting import ServerFailure


class End(Enum):
    KILL = "kill -9"
    STOP = "SIGTERM"
    # The address vanishes first, so no connection is closed. The files keep what was not synced.
    POWER = "power failure"


class Return(Enum):
    WITH_FILES = "with its files"
    WITHOUT_DATA = "without its RDB file and AOF"
    WITHOUT_FILES = "with an empty directory"
    NEVER = "never"


@dataclass(frozen=True)
class Restart(Fault):
    end: End = End.KILL
    returns: Return = Return.WITH_FILES
    # Whether the address vanishes with the process, as that of a container does.
    vanishes: bool = False

    @classmethod
    def draw(cls, rng: Random, deployment: Deployment, host: str, seconds: float) -> Fault:
        end = rng.choices(list(End), [5, 3, 1])[0]
        returns = rng.choices(list(Return), [12, 0 if host in SENTINELS else 2, 2, 1])[0]
        return cls(host, seconds, end, returns, vanishes=end is End.POWER or rng.random() < 0.3)

    def __str__(self) -> str:
        back = "never back" if self.returns is Return.NEVER else f"back after {self.seconds:g} s {self.returns.value}"
        return f"{self.end.value} of {self.host}{', its address vanishes' if self.vanishes else ''}, {back}"

    def perform(self, stage: Stage) -> None:
        host = stage.hosts[self.host]
        with host.control:
            if host.is_gone:
                return
            if self.end is End.POWER:
                host.signal(signal.SIGSTOP)
                stage.network.unplug(self.host)
            if self.end is End.STOP:
                host.stop()
            else:
                host.kill()
            back = stage.journal.now() + self.seconds
            if self.vanishes and self.end is not End.POWER:
                stage.network.unplug(self.host)
            if self.returns is not Return.WITH_FILES:
                host.note_data_loss()
                host.disk.delete(*(DATA_FILES if self.returns is Return.WITHOUT_DATA else ["*"]))
                host.has_lost_directory |= self.returns is Return.WITHOUT_FILES
            if self.returns is Return.NEVER:
                host.is_gone = True
                return
            stage.journal.sleep_until(back)
            if self.vanishes:
                stage.network.plug(self.host)
            host.start()


class Pause(Fault):
    def __str__(self) -> str:
        return f"SIGSTOP of {self.host} for {self.seconds:g} s"

    def perform(self, stage: Stage) -> None:
        host = stage.hosts[self.host]
        with host.control:
            if not host.is_gone:
                host.signal(signal.SIGSTOP)
                time.sleep(self.seconds)
                host.signal(signal.SIGCONT)


class Removal(Fault):
    def __str__(self) -> str:
        return f"{self.host} is taken out of service, and the others get SENTINEL RESET after {self.seconds:g} s"

    def perform(self, stage: Stage) -> None:
        Restart(self.host, 0, returns=Return.NEVER).perform(stage)
        time.sleep(self.seconds)
        with suppress(ServerFailure):
            for host in stage.present(SENTINELS):
                ask(host, "SENTINEL", "RESET", MASTER_NAME)
            stage.removed_sentinel = self.host


class Flush(Fault):
    """Empties the first shard, and keeps it empty for a while. `host` is asked first."""

    def __str__(self) -> str:
        return f"FLUSHALL on the master of shard a, whose clients then write nothing for {self.seconds:g} s"

    def perform(self, stage: Stage) -> None:
        shard, end = stage.deployment.shards[0], stage.journal.now() + self.seconds
        writers = [writer for writer in stage.writers if writer.shard == shard]
        for writer in writers:
            writer.may_write.clear()
        time.sleep(INTERVAL_SECONDS)
        for host in sorted(shard.hosts, key=lambda host: host != self.host):
            with suppress(OSError, ServerFailure), closing(Client(host, REPLY_SECONDS)) as client:
                if client.ask("ROLE")[0] == "master":
                    self._flush(stage, client, host)
                    break
        stage.journal.sleep_until(end)
        for writer in writers:
            writer.may_write.set()

    @staticmethod
    def _flush(stage: Stage, client: Client, host: str) -> None:
        stage.flushes.append((host, stage.journal.now()))
        client.ask("FLUSHALL")
        moment, replicas = stage.journal.now(), stage.deployment.replicas
        stage.flushed = Flushed(host, moment, has_reached_all_replicas=False)
        stage.journal.note(f"    {host} acknowledges FLUSHALL")
        stage.flushed = Flushed(host, moment, client.ask("WAIT", replicas, 200) == [str(replicas)])
