"""A writer that also creates keys, and deletes or overwrites each of them a little later."""

from collections import deque
from contextlib import suppress

from faults.client import Client, ask
from faults.deployment import Replication, Shard
from faults.journal import Journal
from faults.writer import Write, Writer
from harness.waiting import ServerFailure

# So many keys have their first value at any moment, and thus in any snapshot.
UNCHANGED_KEYS = 10


class ChangingWriter(Writer):
    def __init__(self, host: str, shard: Shard, replication: Replication, journal: Journal) -> None:
        super().__init__(host, shard, replication, journal)
        self._unchanged: deque[str] = deque()
        # The acknowledged deletions and overwrites, by key.
        self._changes: dict[str, Write] = {}

    def _after_write(self, client: Client, write: Write) -> None:
        with suppress(ServerFailure):
            key = f"{self.shard.tag}{write.value}"
            # The first value of a key is its name.
            client.ask("SET", key, key)
            self._unchanged.append(key)
            if len(self._unchanged) > UNCHANGED_KEYS:
                oldest, sent = self._unchanged.popleft(), self._journal.now()
                client.ask(*(["DEL", oldest] if write.number % 2 else ["SET", oldest, "new"]))
                self._changes[oldest] = Write(self.host, write.number, sent, self._journal.now())

    def undone_changes(self, master: str) -> list[Write]:
        """Returns the deletions and overwrites whose keys have their first value again."""
        changes = self._changes.copy()
        values = ask(master, "MGET", *changes) if changes else []
        return [changes[value] for value in values if value in changes]
