"""A publisher and a subscriber on each host of a shard."""

import itertools
import time
from contextlib import closing, suppress

from faults.client import Client
from faults.writer import CONNECT_SECONDS, INTERVAL_SECONDS, REPLY_SECONDS
from harness.waiting import ServerFailure

CHANNEL = "numbers"


class Audience:
    def __init__(self) -> None:
        self._numbers = itertools.count()
        self._acknowledged: list[int] = []
        # What each connection has received, by host.
        self._received: dict[str, list[list[int]]] = {}

    def publish(self, host: str) -> None:
        while True:
            time.sleep(INTERVAL_SECONDS)
            with suppress(OSError, ServerFailure), closing(Client(host, REPLY_SECONDS)) as client:
                while True:
                    if client.ask("ROLE")[0] == "master":
                        client.ask("PUBLISH", CHANNEL, number := next(self._numbers))
                        self._acknowledged.append(number)
                    time.sleep(INTERVAL_SECONDS)

    def subscribe(self, host: str) -> None:
        while True:
            with suppress(OSError, ServerFailure), closing(Client(host, CONNECT_SECONDS)) as client:
                client.ask("SUBSCRIBE", CHANNEL)
                client.socket.settimeout(None)
                self._received.setdefault(host, []).append([])
                while True:
                    self._received[host][-1].append(int(client.read()[2]))
            time.sleep(INTERVAL_SECONDS / 10)

    def repeated(self) -> int:
        by_host = [list(itertools.chain(*connections)) for connections in self._received.values()]
        return sum(len(numbers) - len(set(numbers)) for numbers in by_host)

    def missed(self) -> int:
        """Returns how many messages the connections have missed between their first and their last one."""
        connections = filter(None, itertools.chain(*self._received.values()))
        return sum(len(set(range(got[0], got[-1])).intersection(self._acknowledged) - set(got)) for got in connections)
