"""The proxy's part in a migration: it sees the messages, starts faults at them, and delays or cuts connections."""

import socket
import struct
import threading
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import Enum

from faults.deployment import SERVER_PORT
from faults.journal import Journal
from faults.proxy import CHUNK_BYTES, Relay, Sockets

# The middle of the snapshot begins after so many bytes.
MIDDLE_BYTES = 800_000
# A message can begin so many bytes before a chunk.
OVERLAP_BYTES = 24
# The end of a connection follows its late bytes after this time.
END_DELAY_SECONDS = 0.2
# Clients write fast for this time after each message.
HURRY_SECONDS = 0.1
# SO_LINGER for a close that resets the connection.
NO_LINGER = struct.pack("ii", 1, 0)


class Phase(Enum):
    """The subcommands of CLUSTER SYNCSLOTS in their order, and two more moments."""

    ESTABLISH = "ESTABLISH"
    SNAPSHOT = "the middle of the snapshot"
    SNAPSHOT_EOF = "SNAPSHOT-EOF"
    REQUEST_PAUSE = "REQUEST-PAUSE"
    PAUSED = "PAUSED"
    REQUEST_FAILOVER = "REQUEST-FAILOVER"
    FAILOVER_GRANTED = "FAILOVER-GRANTED"
    END = "the end of the connection"

    @property
    def is_sent_by_target(self) -> bool:
        return self in (Phase.REQUEST_PAUSE, Phase.REQUEST_FAILOVER)


MESSAGES = {phase: f"\r\n{phase.value}\r\n".encode() for phase in Phase if phase.value.isupper()}


@dataclass(frozen=True, eq=False)
class Hold:
    senders: Collection[str]
    receivers: Collection[str]
    port: int
    released: threading.Event


class Wire:
    def __init__(self, journal: Journal) -> None:
        self.journal = journal
        # Called before the message of a phase is passed on.
        self.on_phase: Callable[[Phase], None] = lambda _: None
        # The open connections of migrations.
        self.migrations: set[Relay] = set()
        self.bytes_per_second: int | None = None
        self._holds: list[Hold] = []
        self._hurry = threading.Condition()
        self._hurry_until = 0.0

    def new_relay(self, sockets: Sockets, port: int) -> Relay:
        return WatchedRelay(sockets, port, self)

    @contextmanager
    def holding(self, senders: Collection[str], receivers: Collection[str], port: int) -> Iterator[None]:
        """Keeps back what some hosts send to others. It arrives afterwards, even if the sender has closed."""
        hold = Hold(senders, receivers, port, threading.Event())
        self._holds.append(hold)
        yield
        self._holds.remove(hold)
        hold.released.set()
        self.start_hurry()

    def hold_of(self, sender: str, receiver: str, port: int) -> Hold | None:
        holds = [hold for hold in self._holds.copy() if sender in hold.senders and receiver in hold.receivers]
        return next((hold for hold in holds if hold.port == port), None)

    def cut(self) -> None:
        for relay in self.migrations.copy():
            relay.close()

    def start_hurry(self) -> None:
        with self._hurry:
            self._hurry_until = time.monotonic() + HURRY_SECONDS
            self._hurry.notify_all()

    def wait_for_hurry(self, seconds: float) -> bool:
        with self._hurry:
            return self._hurry.wait_for(lambda: time.monotonic() < self._hurry_until, seconds)

    def reach(self, phase: Phase, sender: str) -> None:
        self.journal.note(f"    {phase.value}, from {sender}")
        self.on_phase(phase)
        self.start_hurry()


class WatchedRelay(Relay):
    """Requires: each connection to a client port is that of a migration."""

    def __init__(self, sockets: Sockets, port: int, wire: Wire) -> None:
        super().__init__(sockets, port)
        self._wire = wire
        self._is_migration = port == SERVER_PORT
        self._has_failed = False

    def run(self) -> None:
        if not self._is_migration:
            super().run()
            return
        self._wire.migrations.add(self)
        super().run()
        self._wire.reach(Phase.END, self.sockets[0][0])
        self._wire.migrations.remove(self)

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        hosts = {connection: host for host, connection in self.sockets}
        window, count = b"", 0
        try:
            while chunk := source.recv(CHUNK_BYTES):
                if self._is_migration:
                    window, count = window[-OVERLAP_BYTES:] + chunk, count + len(chunk)
                    for phase in _phases(window, len(chunk), count):
                        self._wire.reach(phase, hosts[source])
                    if rate := self._wire.bytes_per_second:
                        time.sleep(len(chunk) / rate)
                self._pass_on(chunk, target, self._wire.hold_of(hosts[source], hosts[target], self.port))
        except OSError:
            self._has_failed = True
        self.passes_end.wait()
        if self._has_failed and not self._is_migration:
            self._reset()
        else:
            self.close()

    def _pass_on(self, chunk: bytes, target: socket.socket, hold: Hold | None) -> None:
        if hold:
            self.passes_end.clear()
            hold.released.wait()
            threading.Timer(END_DELAY_SECONDS, self.passes_end.set).start()
        target.sendall(chunk)

    def _reset(self) -> None:
        """Passes a reset on as one. An orderly close of the bus would tell Balas that the other process has ended."""
        for _, connection in self.sockets:
            with suppress(OSError):
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, NO_LINGER)
                connection.shutdown(socket.SHUT_RD)


def _phases(window: bytes, new_bytes: int, total_bytes: int) -> list[Phase]:
    """Returns the phases that the new bytes at the end of the window reach."""
    old_bytes = len(window) - new_bytes
    phases = [Phase.SNAPSHOT] if total_bytes - new_bytes < MIDDLE_BYTES <= total_bytes else []
    return phases + [phase for phase, text in MESSAGES.items() if text in window[max(0, old_bytes - len(text) + 1) :]]
