"""A full restart: all hosts of a deployment stop, and then all start."""

import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from random import Random

from faults import administration
from faults.changing_writer import UNCHANGED_KEYS
from faults.client import Client, ask, fields
from faults.disk import DATA_FILES
from faults.process_faults import End, Restart, Return
from faults.schedule import Fault, Schedule
from faults.stage import Stage
from faults.writer import INTERVAL_SECONDS
from harness.waiting import ServerFailure, require, wait_until_passes

# So many writes lie between the last snapshot of the preparation and the first stop.
LAST_WRITES = 25
# A host that loads slowly has so many large keys, and answers after each of them.
LARGE_KEYS = 200
LARGE_KEY_BYTES = 1024
# The former masters get the timeout plus this time to serve alone.
ALONE_SECONDS = 6
ANSWER_SECONDS = 10
# A replica can be promoted just before it exits, so only its log is sure to tell.
PROMOTION_LINES = ("Failover election won", "MASTER MODE enabled", "PRIMARY MODE enabled")
ADVICE_LINES = ("Start these masters", "start its replicas")


@dataclass(frozen=True)
class Stop:
    host: str
    # The seconds after the earlier hosts have exited. With 0, it stops together with the previous one.
    gap: float = 0
    end: End = End.STOP

    def __str__(self) -> str:
        return self.host if self.end is End.STOP else f"{self.host} ({self.end.value})"

    def perform(self, stage: Stage) -> None:
        host = stage.hosts[self.host]
        with host.control:
            stage.journal.note(f"{self.host} gets {self.end.value}")
            if self.end is End.STOP:
                host.stop()
            else:
                host.kill()


@dataclass(frozen=True)
class Start:
    host: str
    # The seconds after the earlier hosts answer. With 0, it starts together with the previous one.
    gap: float = 0
    load_seconds: float = 0

    def __str__(self) -> str:
        return f"{self.host} (loads for {self.load_seconds:g} s)" if self.load_seconds else self.host

    def perform(self, stage: Stage) -> None:
        host, delay_micros = stage.hosts[self.host], round(1e6 * self.load_seconds / LARGE_KEYS)
        slowly = f"--key-load-delay {delay_micros} --loading-process-events-interval-bytes {LARGE_KEY_BYTES}"
        with host.control:
            stage.restart.started[self.host] = stage.journal.now()
            host.start(*(slowly.split() if self.load_seconds else []))
        with suppress(ServerFailure):
            wait_until_passes(lambda: ask(self.host, "INFO", "server"), ANSWER_SECONDS, INTERVAL_SECONDS)
            stage.restart.answered[self.host] = stage.journal.now()

    def end_slow_loading(self, stage: Stage) -> None:
        """Gives both sides the same time to load, whatever else their files contain."""
        time.sleep(self.load_seconds)
        with suppress(ServerFailure):
            wait_until_passes(lambda: ask(self.host, "CONFIG", "SET", "key-load-delay", 0), ANSWER_SECONDS)
            stage.journal.note(f"{self.host} loads at full speed")


@dataclass(frozen=True, kw_only=True)
class FullRestart(Fault):
    # The master of the first shard.
    host: str = "a0"
    # Between the last stop and the first start.
    seconds: float = 0
    stops: tuple[Stop, ...]
    starts: tuple[Start, ...]
    # The replicas, if they start only after the former masters serve.
    late_starts: tuple[Start, ...] = ()
    empties_master: bool = False
    # The replicas that have a full sync before the stops.
    synced_replicas: tuple[str, ...] = ()

    @staticmethod
    def of(schedule: Schedule) -> "FullRestart | None":
        return next((fault for _, fault in schedule.faults if isinstance(fault, FullRestart)), None)

    def __str__(self) -> str:
        parts = [
            *(f"{host} has had a full sync" for host in self.synced_replicas),
            f"stop {describe_steps(self.stops)}",
            *([f"{self.host} loses its data files"] if self.empties_master else []),
            f"after {self.seconds:g} s start {describe_steps(self.starts)}",
            *([f"wait for writes; start {describe_steps(self.late_starts)}"] if self.late_starts else []),
        ]
        return "; ".join(parts)

    @property
    def longest_absence(self) -> float:
        """The most seconds for which the gaps and slow loading let a running host miss a master."""
        return max(sum(stop.gap for stop in self.stops), sum(start.gap + start.load_seconds for start in self.starts))

    def prepare(self, stage: Stage) -> None:
        wait_for_writes(stage, self.host, UNCHANGED_KEYS)
        for replica in self.synced_replicas:
            Restart(replica, 0, End.STOP, Return.WITHOUT_DATA).perform(stage)
        wait_until_passes(lambda: administration.check(stage))
        for start in (*self.starts, *self.late_starts):
            if start.load_seconds:
                self._save_large_keys(stage, start.host)
        wait_for_writes(stage, self.host, LAST_WRITES)

    def perform(self, stage: Stage) -> None:
        record = stage.restart
        record.first_stop = stage.journal.now()
        with ThreadPoolExecutor(2 * len(stage.hosts)) as pool:
            perform_steps(stage, pool, self.stops)
            record.promoted = _promoted_replicas(stage)
            stage.journal.note(f"all hosts are down; promoted: {' '.join(record.promoted) or 'none'}")
            if self.empties_master:
                stage.hosts[self.host].note_data_loss()
                stage.hosts[self.host].disk.delete(*DATA_FILES)
            time.sleep(self.seconds)
            perform_steps(stage, pool, self.starts)
            if self.late_starts:
                record.masters_stayed_down = not _masters_serve(stage)
                logs = (host.log.read_text(errors="replace") for host in stage.hosts.values())
                record.names_missing_nodes = any(line in log for log in logs for line in ADVICE_LINES)
                perform_steps(stage, pool, self.late_starts)
        record.end = stage.journal.now()

    def _save_large_keys(self, stage: Stage, host: str) -> None:
        """Puts them into a snapshot, because `key-load-delay` does not slow down the commands of Balas' AOF."""
        tag, value = stage.deployment.shards[0].tag, Random(0).randbytes(LARGE_KEY_BYTES)
        with closing(Client(self.host)) as client:
            client.ask_all([("SET", f"{tag}large{number}", value) for number in range(LARGE_KEYS)])
        offset = administration.offset_of(self.host)
        wait_until_passes(lambda: require(administration.offset_of(host) >= offset, f"{host} gets no writes"))
        wait_until_passes(lambda: ask(host, "BGREWRITEAOF" if stage.deployment.persistence.has_aof else "SAVE"))

        def is_saved() -> bool:
            info = fields(host, "INFO", "persistence")
            return info["aof_rewrite_in_progress"] == info["aof_rewrite_scheduled"] == "0"

        wait_until_passes(lambda: require(is_saved(), f"{host} does not rewrite its AOF"))


def wait_for_writes(stage: Stage, host: str, count: int) -> None:
    writes = next(writer.writes for writer in stage.writers if writer.host == host)
    goal = len(writes) + count
    wait_until_passes(lambda: require(len(writes) >= goal, f"{host} acknowledges no writes"))


def describe_steps(steps: Sequence[Stop | Start]) -> str:
    return "".join(f", {step.gap:g} s, {step}" if step.gap else f" {step}" for step in steps).lstrip(", ")


def perform_steps(stage: Stage, pool: ThreadPoolExecutor, steps: Sequence[Stop | Start]) -> None:
    """Returns when all steps are done, and slow loading has ended."""
    begun: list[Future[None]] = []
    loads: list[Future[None]] = []
    for step in steps:
        if step.gap:
            for future in begun:
                future.result()
            time.sleep(step.gap)
        begun.append(pool.submit(step.perform, stage))
        if isinstance(step, Start) and step.load_seconds:
            loads.append(pool.submit(step.end_slow_loading, stage))
    for future in begun + loads:
        future.result()


def _promoted_replicas(stage: Stage) -> list[str]:
    replicas = [host for shard in stage.deployment.shards for host in shard.hosts[1:]]
    logs = {host: stage.hosts[host].log.read_text(errors="replace") for host in replicas}
    return [host for host, log in logs.items() if any(line in log for line in PROMOTION_LINES)]


def _masters_serve(stage: Stage) -> bool:
    """Waits until each former master acknowledges a write."""
    since = stage.journal.now()

    def check() -> None:
        for writer in stage.writers:
            if writer.host == writer.shard.hosts[0]:
                require(writer.writes and writer.writes[-1].sent > since, f"{writer.host} acknowledges no writes")

    try:
        wait_until_passes(check, stage.deployment.timeout_seconds + ALONE_SECONDS)
    except ServerFailure as failure:
        stage.journal.note(f"the former masters stay down: {failure}")
        return False
    return True
