"""Clients that run transactions on groups of lists, and record them until a group is checked."""

import itertools
import threading
from dataclasses import dataclass, field
from random import Random

from faults.client import Client
from faults.deployment import Shard
from faults.stage import Stage
from faults.writer import Write, Writer
from harness.connection import Command, encode
from harness.waiting import ServerFailure
from migrate.clients import REFUSALS
from soak.checks import Transaction

LISTS_PER_GROUP = 4
TRANSACTIONS_PER_GROUP = 50
# Large enough that the AOF is rewritten within an hour.
VALUE_BYTES = 100


@dataclass
class Group:
    """Lists with one hash tag, and the transactions on them that were not rejected."""

    keys: list[str]
    transactions: list[Transaction] = field(default_factory=list)
    # The values of the transactions whose clients still wait for a reply.
    in_flight: set[str] = field(default_factory=set)


class Ledger:
    """The groups of a shard that have not been retired. All clients of the shard use the newest one."""

    def __init__(self, shard: Shard) -> None:
        self.shard = shard
        self._lock, self._numbers = threading.Lock(), itertools.count()
        self._groups: list[Group] = []

    def begin(self, host: str, now: float, rng: Random) -> tuple[Group, Transaction]:
        with self._lock:
            number = next(self._numbers)
            if not self._groups or len(self._groups[-1].transactions) >= TRANSACTIONS_PER_GROUP:
                self._groups.append(Group([f"{self.shard.tag}{number}.{index}" for index in range(LISTS_PER_GROUP)]))
            group = self._groups[-1]
            transaction = Transaction(f"{host}-{number}", rng.sample(group.keys, rng.choice([2, 3])), now)
            group.transactions.append(transaction)
            group.in_flight.add(transaction.value)
            return group, transaction

    def reject(self, group: Group, transaction: Transaction) -> None:
        with self._lock:
            group.transactions.remove(transaction)

    def retire(self) -> list[Group]:
        """Returns all groups. No further transaction begins on them."""
        with self._lock:
            groups, self._groups = self._groups, []
            return groups


class TransactionWriter(Writer):
    interval_seconds = 0.02

    def __init__(self, host: str, ledger: Ledger, stage: Stage, rng: Random) -> None:
        super().__init__(host, ledger.shard, stage.deployment.replication, stage.journal)
        self._ledger, self._rng = ledger, rng

    def _write(self, client: Client) -> None:
        group, transaction = self._ledger.begin(self.host, self._journal.now(), self._rng)
        commands: list[Command] = [["MULTI"]]
        commands += [["RPUSH", key, transaction.value.ljust(VALUE_BYTES)] for key in transaction.keys]
        commands += [["LRANGE", key, 0, -1] for key in group.keys]
        try:
            client.send(b"".join(map(encode, [*commands, ["EXEC"]])))
            for _ in commands:
                client.read()
            reads = zip(group.keys, client.read()[len(transaction.keys) :], strict=True)
            transaction.acknowledged = self._journal.now()
            transaction.reads = {key: [value.rstrip() for value in values] for key, values in reads}
        except ServerFailure as error:
            if str(error).startswith(REFUSALS):
                self._ledger.reject(group, transaction)
            raise
        finally:
            group.in_flight.remove(transaction.value)
        # The check for recovery needs only the last write.
        self.writes = [Write(self.host, next(self._numbers), transaction.sent, transaction.acknowledged)]
        self._enter("acknowledges writes")
