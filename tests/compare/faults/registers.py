"""Clients that read, write and compare-and-set the registers of a shard. Each stays with its host, whatever happens."""

import binascii
import itertools
import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from random import Random

from faults.client import Client
from faults.deployment import Replication, Shard
from faults.history import MISSING, REGISTERS, Access, History, Operation
from faults.journal import Journal
from faults.writer import CONNECT_SECONDS, INTERVAL_SECONDS, REPLY_SECONDS, Writer
from harness.waiting import ServerFailure

SLOTS = 16384
# It returns what it has found, so that each value on which an operation depends is in the history.
COMPARE_AND_SET = f"""
    local found = redis.call('GET', KEYS[1]) or '{MISSING}'
    if found == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) end
    return found
"""
# After these errors, a command has not been executed. After any other, its fate is unknown.
REFUSALS = {"MOVED", "CLUSTERDOWN", "LOADING", "NOREPLICAS", "READONLY", "MASTERDOWN", "TRYAGAIN"}
REFUSAL_SECONDS = 0.06

Choice = tuple[Access, int]


def keys_of(shard: Shard) -> list[str]:
    """Returns keys in different slots, because a read waits for the uncommitted writes of its slot."""
    keys: dict[int, str] = {}
    names = (f"register{number}" for number in itertools.count())
    while len(keys) < REGISTERS:
        name = next(names)
        slot = binascii.crc_hqx(name.encode(), 0) % SLOTS
        if shard.slots[0] <= slot <= shard.slots[1]:
            keys[slot] = name
    return list(keys.values())


class RegisterClients:
    """The clients of the host of `writer`. They write only while that may."""

    def __init__(self, writer: Writer, replication: Replication, history: History, journal: Journal) -> None:
        self._host, self._may_write = writer.host, writer.may_write
        self._replication, self._history, self._journal = replication, history, journal
        self._keys = keys_of(writer.shard)
        self._rng = Random(writer.host)
        self._last_values = [MISSING] * REGISTERS
        # The registers whose last write on this host has no answer, and the one that was written last.
        self._unanswered: set[int] = set()
        self._last_written = 0

    def all(self) -> list[Callable[[], None]]:
        choosers = {"first": self._any, "second": self._any, "stale": self._calm_read, "dirty": self._eager_read}
        return [partial(self._run, f"{self._host}-{name}", choose) for name, choose in choosers.items()]

    def _any(self) -> Choice:
        access = self._rng.choices(list(Access), [1, 1, 2])[0] if self._may_write.is_set() else Access.READ
        return access, self._rng.randrange(REGISTERS)

    def _calm_read(self) -> Choice:
        """Reads what no write holds up. A master that has been replaced would answer with an old value."""
        return Access.READ, self._rng.choice(sorted(set(range(REGISTERS)) - self._unanswered) or range(REGISTERS))

    def _eager_read(self) -> Choice:
        """Reads what has just been written. The answer could show a write that a failover then loses."""
        return Access.READ, self._last_written

    def _run(self, name: str, choose: Callable[[], Choice]) -> None:
        while True:
            with suppress(OSError), closing(Client(self._host, CONNECT_SECONDS)) as client:
                client.socket.settimeout(REPLY_SECONDS)
                while True:
                    is_served = self._perform(client, self._operation(name, *choose()))
                    time.sleep(self._rng.uniform(0, INTERVAL_SECONDS) + (0 if is_served else REFUSAL_SECONDS))
            time.sleep(INTERVAL_SECONDS)

    def _operation(self, name: str, access: Access, register: int) -> Operation:
        expected = self._last_values[register] if access is Access.COMPARE_AND_SET else None
        new = None if access is Access.READ else self._history.new_value()
        return Operation(name, register, access, self._journal.now(), expected=expected, new=new)

    def _perform(self, client: Client, operation: Operation) -> bool:
        register, number = operation.register, self._history.begin(operation)
        if operation.new is not None:
            self._unanswered.add(register)
            self._last_written = register
        try:
            found = self._send(client, operation)
        except ServerFailure as error:
            if str(error).split()[0] in REFUSALS:
                self._history.refuse(number)
                self._unanswered.discard(register)
            return False
        self._history.complete(number, self._journal.now(), found)
        if operation.new is not None:
            self._unanswered.discard(register)
        if operation.new is not None and found == operation.expected:
            self._last_values[register] = operation.new
        elif found is not None:
            self._last_values[register] = found
        return True

    def _send(self, client: Client, operation: Operation) -> int | None:
        """Returns the value that the operation has found."""
        key = self._keys[operation.register]
        if operation.new is None:
            return int(next(iter(client.ask("GET", key)), MISSING))
        if operation.expected is None:
            client.write(self._replication, "SET", key, operation.new)
            return None
        return int(
            client.write(self._replication, "EVAL", COMPARE_AND_SET, 1, key, operation.expected, operation.new)[0]
        )
