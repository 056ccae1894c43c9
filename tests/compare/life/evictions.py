"""Learns which keys a full cache evicts, so that no other key may be missing.

A node has `allkeys-lru` while a subscriber gets its events. A fault could swallow some of these. So from just before a
fault to the end of the step, the node has `volatile-lru`, with which it evicts only the keys that fill the cache.
"""

from contextlib import closing

from faults.client import Client
from harness.connection import encode
from harness.waiting import PATIENCE_SECONDS, ServerFailure, require
from life.history import keys_of
from life.scenario import Feature
from life.settings import ADMIN, Settings


class Evictions:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._subscribers: dict[str, Client] = {}
        self._names: set[str] = set()

    def watch(self, host: str) -> None:
        if self._settings.has(Feature.FULL_CACHE):
            self._subscribers[host] = self._settings.connect(host, ADMIN, PATIENCE_SECONDS)
            self._subscribers[host].ask("PSUBSCRIBE", "__keyspace@*__:app:*:*")
            self._set_policy(host, "allkeys-lru")

    def unwatch(self, host: str) -> None:
        if subscriber := self._subscribers.pop(host, None):
            self._set_policy(host, "volatile-lru")
            try:
                subscriber.send(encode(["PING"]))
                while (message := subscriber.read())[0] == "pmessage":
                    self._names.add(message[2].partition(":")[2])
            except ServerFailure as error:
                # On an overloaded machine, a synchronous master can be replaced without a fault.
                require(str(error).startswith("UNCOMMITTED"), f"{host} tells a subscriber: {error}")
                self._names |= {key.name for key in keys_of(self._settings.scenario.features)}
            finally:
                subscriber.close()

    def unwatch_all(self) -> None:
        for host in list(self._subscribers):
            self.unwatch(host)

    def finish(self) -> set[str]:
        """Ends all watching, and returns the names of the keys that were evicted since the last call."""
        self.unwatch_all()
        names, self._names = self._names, set()
        return names

    def _set_policy(self, host: str, policy: str) -> None:
        with closing(self._settings.connect(host, ADMIN, PATIENCE_SECONDS)) as client:
            client.ask("CONFIG", "SET", "notify-keyspace-events", "Ke", "maxmemory-policy", policy)
