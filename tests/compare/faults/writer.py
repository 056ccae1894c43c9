"""A client that appends unique values to a list on one host, whatever the role of the host is."""

import itertools
import threading
import time
from contextlib import closing
from dataclasses import dataclass

from faults.client import Client
from faults.deployment import Replication, Shard
from faults.journal import Journal
from harness.waiting import ServerFailure

INTERVAL_SECONDS = 0.05
# Short, so that the client notices soon that a host is back.
CONNECT_SECONDS = 0.25
REPLY_SECONDS = 1
# A full disk refuses writes only at the end of a page.
VALUE_BYTES = 300


def list_of(shard: Shard) -> str:
    return f"{shard.tag}writes"


@dataclass(frozen=True)
class Write:
    """An acknowledged write."""

    host: str
    # Counts all attempts on this host, so a gap is one that has failed.
    number: int
    sent: float
    acknowledged: float

    @property
    def value(self) -> str:
        return f"{self.host}-{self.number}"


class Writer:
    interval_seconds = INTERVAL_SECONDS

    def __init__(self, host: str, shard: Shard, replication: Replication, journal: Journal) -> None:
        self.host, self.shard, self._replication, self._journal = host, shard, replication, journal
        self.writes: list[Write] = []
        self.may_write = threading.Event()
        self.may_write.set()
        self._numbers = itertools.count()
        self._state = ""

    def run(self) -> None:
        while True:
            try:
                with closing(Client(self.host, CONNECT_SECONDS)) as client:
                    client.socket.settimeout(REPLY_SECONDS)
                    while True:
                        self._write(client)
                        time.sleep(self.interval_seconds)
            except OSError:
                self._enter("does not answer")
            except ServerFailure as error:
                self._enter(f"refuses writes: {str(error)[:60]}")
            time.sleep(INTERVAL_SECONDS)

    def _write(self, client: Client) -> None:
        self.may_write.wait()
        number, sent = next(self._numbers), self._journal.now()
        try:
            client.write(self._replication, "RPUSH", list_of(self.shard), f"{self.host}-{number}".ljust(VALUE_BYTES))
        except ServerFailure as error:
            self._enter(f"refuses writes: {str(error)[:60]}")
            return
        self.writes.append(Write(self.host, number, sent, self._journal.now()))
        self._enter("acknowledges writes")
        self._after_write(client, self.writes[-1])

    def _after_write(self, client: Client, write: Write) -> None:
        """Lets a subclass send further commands."""

    def _enter(self, state: str) -> None:
        if state != self._state:
            self._state = state
            self._journal.note(f"    {self.host} {state}")
