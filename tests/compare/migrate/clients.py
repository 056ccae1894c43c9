"""A client of the cluster that writes to one set of keys, follows MOVED, and records all that it is told."""

import itertools
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from random import Random

from faults.client import TIMEOUT_SECONDS, Client
from faults.deployment import address_of
from faults.journal import Journal
from harness.connection import Command
from harness.waiting import ServerFailure
from migrate.data import KeySet, Writes
from migrate.model import Read, Write

INTERVAL_SECONDS = 0.08
# Around each message of a migration, where the races are.
HURRIED_INTERVAL_SECONDS = 0.002
READ_SHARE = 0.15
# After these errors, the command has not run.
REFUSALS = ("MOVED", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "NOREPLICAS", "OOM", "READONLY")
# After these, it may have run.
DOUBTS = ("UNCOMMITTED", "UNBLOCKED")


class Refused(Exception):
    """The command has not run."""


class ClusterClient:
    def __init__(self, keys: KeySet, hosts: Sequence[str], reply_seconds: float, journal: Journal, rng: Random) -> None:
        self.keys = keys
        self.writes: list[Write] = []
        self.reads: list[Read] = []
        # All errors that a failover does not explain, such as ASK and TRYAGAIN.
        self.errors: list[str] = []
        self._reply_seconds, self._journal, self._rng = reply_seconds, journal, rng
        self._source = Writes(keys, rng)
        self._hosts = {address_of(host): host for host in hosts}
        self._host, self._next_hosts = hosts[0], itertools.cycle(hosts)
        self._connection: Client | None = None
        self._turn = threading.Lock()
        self._state = ""

    def create_keys(self, host: str) -> None:
        writes = self._source.first()
        with closing(self.keys.connect(host, TIMEOUT_SECONDS)) as client:
            client.ask_all([command for write in writes for command in write.commands])
        for write in writes:
            write.host, write.acknowledged = host, self._journal.now()
        self.writes, self._host = writes, host

    def run(self, hurry: Callable[[float], bool]) -> None:
        """`hurry` waits at most for the given time, and returns true as soon as the client is to write fast."""
        write = self._source.next()
        while True:
            with self._turn:
                try:
                    if self._rng.random() < READ_SHARE:
                        self._read()
                    self._write(write)
                    write = self._source.next()
                except Refused:
                    # The same write is sent again, so it shows twice if it has run all the same.
                    pass
            if hurry(INTERVAL_SECONDS):
                time.sleep(HURRIED_INTERVAL_SECONDS)

    @contextmanager
    def paused(self) -> Iterator[None]:
        with self._turn:
            yield

    def acknowledgments_since(self, moment: float) -> list[float]:
        return [write.acknowledged for write in self.writes if write.acknowledged and write.acknowledged > moment]

    def _read(self) -> None:
        cell, host = self._source.any_string(), self._host
        if replies := self._send([["GET", cell[0]]]):
            self.reads.append(Read(cell, next(iter(replies[0]), None), host, self._journal.now(), len(self.writes)))

    def _write(self, write: Write) -> None:
        write.host = self._host
        if self._send(write.commands if len(write.commands) == 1 else [["MULTI"], *write.commands, ["EXEC"]]):
            write.acknowledged = self._journal.now()
            self._enter("acknowledges writes")
        self.writes.append(write)

    def _send(self, commands: Sequence[Command]) -> list[list[str]] | None:
        """Returns the replies, or None if the fate of the commands is unknown."""
        try:
            self._connection = self._connection or self.keys.connect(self._host, self._reply_seconds)
        except (OSError, ServerFailure) as failure:
            self._turn_to(next(self._next_hosts), "cannot be reached")
            raise Refused from failure
        try:
            return self._connection.ask_all(commands)
        except OSError:
            self._turn_to(next(self._next_hosts), "does not answer")
        except ServerFailure as error:
            kind, *words = str(error).split()
            if kind not in REFUSALS + DOUBTS:
                self.errors.append(f"{self._host} at {self._journal.now():.2f} s: {error}")
            owner = self._hosts.get(words[-1].partition(":")[0]) if kind == "MOVED" else None
            self._turn_to(owner or next(self._next_hosts), f"replies {str(error)[:60]}")
            if kind in REFUSALS:
                raise Refused from error
        return None

    def _turn_to(self, host: str, reason: str) -> None:
        self._enter(reason)
        if self._connection:
            self._connection.close()
        self._connection, self._host = None, host

    def _enter(self, state: str) -> None:
        state = f"{self._host} {state}"
        if state != self._state:
            self._state = state
            self._journal.note(f"        {self.keys}: {state}")
