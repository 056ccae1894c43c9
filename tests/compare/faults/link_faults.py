"""Faults of the links between hosts, and of the proxy."""

import time
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from enum import Enum
from random import Random

from faults.client import Client
from faults.deployment import BUS_PORT, PORTS, SENTINELS, SERVER_PORT, Deployment, ProxyKind, address_of, alias_of
from faults.network import RESET, nft_set
from faults.schedule import Fault
from faults.stage import Stage
from harness.waiting import ServerFailure

MESSAGE_BYTES = 50_000


class Verdict(Enum):
    DROP = "drops"
    LOSE = "drops a third of"
    RESET = "resets"
    UNREACHABLE = "sends ICMP errors for"


STATEMENTS = {
    Verdict.DROP: "drop",
    Verdict.LOSE: "numgen random mod 3 == 0 drop",
    Verdict.RESET: RESET,
    Verdict.UNREACHABLE: "reject with icmp type port-unreachable",
}


class Direction(Enum):
    BOTH = "packets between {host} and {peers}"
    PACKETS_OUT = "packets from {host} to {peers}"
    PACKETS_IN = "packets from {peers} to {host}"
    CONNECTIONS_OUT = "connections that {host} opens to {peers}"
    CONNECTIONS_IN = "connections that {peers} open to {host}"

    def includes(self, is_sent_by_host: bool, is_opened_by_host: bool) -> bool:
        return {
            Direction.BOTH: True,
            Direction.PACKETS_OUT: is_sent_by_host,
            Direction.PACKETS_IN: not is_sent_by_host,
            Direction.CONNECTIONS_OUT: is_opened_by_host,
            Direction.CONNECTIONS_IN: not is_opened_by_host,
        }[self]


def _between(senders: list[str], receivers: list[str]) -> str:
    addresses = [address(host) for host in receivers for address in (address_of, alias_of)]
    return f"ip saddr {nft_set(map(address_of, senders))} ip daddr {nft_set(addresses)}"


@dataclass(frozen=True)
class Firewall(Fault):
    verdict: Verdict
    direction: Direction = Direction.BOTH
    # Without any, all other hosts.
    peers: tuple[str, ...] = ()
    # Only the connections to this port.
    port: int | None = None
    # As after a firewall or a NAT has lost its table.
    only_old_connections: bool = False

    @classmethod
    def draw(cls, rng: Random, deployment: Deployment, host: str, seconds: float) -> Fault:
        others = [other for other in deployment.hosts if other != host]
        peers = sorted(rng.sample(others, rng.randrange(1, len(others)))) if rng.random() < 0.3 else []
        port = rng.choice([None, None, None, BUS_PORT, BUS_PORT, SERVER_PORT]) if deployment.is_cluster else None
        verdict = rng.choices(list(Verdict), [4, 1, 4, 1])[0]
        direction = rng.choices(list(Direction), [4, 1, 2, 2, 2])[0]
        return cls(host, seconds, verdict, direction, tuple(peers), port, only_old_connections=rng.random() < 0.2)

    def __str__(self) -> str:
        what = self.direction.value.format(host=self.host, peers=" ".join(self.peers) or "the others")
        port = f", only on port {self.port}" if self.port else ""
        old = ", only for old connections" if self.only_old_connections else ""
        return f"a firewall {self.verdict.value} {what} for {self.seconds:g} s{port}{old}"

    def perform(self, stage: Stage) -> None:
        peers = list(self.peers) or [host for host in stage.hosts if host != self.host]
        ports = nft_set([self.port] if self.port else PORTS)
        source_ports = "0-65535"
        if self.only_old_connections:
            # A set must not be empty.
            source_ports = nft_set({0} | stage.network.source_ports([self.host, *peers]))
        rules = []
        for is_sent_by_host in (True, False):
            hosts = _between([self.host], peers) if is_sent_by_host else _between(peers, [self.host])
            for is_opened_by_host in (True, False):
                if self.direction.includes(is_sent_by_host, is_opened_by_host):
                    source, target = ("sport", "dport") if is_sent_by_host == is_opened_by_host else ("dport", "sport")
                    rules.append(f"{hosts} tcp {source} {source_ports} tcp {target} {ports} {STATEMENTS[self.verdict]}")
        with stage.network.firewall(rules):
            time.sleep(self.seconds)


@dataclass(frozen=True)
class SlowLink(Fault):
    kilobits: int
    # Whether a client publishes as much as the link carries in this time.
    has_burst: bool

    @classmethod
    def fits(cls, deployment: Deployment, host: str) -> bool:
        return host not in SENTINELS

    @classmethod
    def draw(cls, rng: Random, deployment: Deployment, host: str, seconds: float) -> Fault:
        has_burst = rng.random() < 0.75
        kilobits = rng.choice([4000, 16000] if has_burst else [100, 400])
        return cls(host, round(seconds + deployment.timeout_seconds, 2), kilobits, has_burst)

    def __str__(self) -> str:
        burst = ", and gets a burst of PUBLISH that needs this time" if self.has_burst else ""
        return f"{self.host} sends only {self.kilobits} kbit/s for {self.seconds:g} s{burst}"

    def perform(self, stage: Stage) -> None:
        end = stage.journal.now() + self.seconds
        with stage.network.limited_rate(self.host, self.kilobits):
            if self.has_burst:
                self._publish(receivers=len(stage.deployment.servers) - 1)
            stage.journal.sleep_until(end)

    def _publish(self, receivers: int) -> None:
        with suppress(OSError, ServerFailure), closing(Client(self.host)) as client:
            for _ in range(round(125 * self.kilobits * self.seconds / receivers / MESSAGE_BYTES)):
                client.ask("PUBLISH", "news", b"x" * MESSAGE_BYTES)


class Outage(Enum):
    CLOSES = "the proxy closes the connections of {host}, also new ones,"
    REFUSES = "the proxy closes the connections of {host}, and refuses new ones"
    HIDES = "the proxy closes the connections of {host} only at their other ends, and refuses new ones"
    RESTARTS = "the proxy restarts: it closes all connections, and refuses new ones"


@dataclass(frozen=True)
class ProxyOutage(Fault):
    outage: Outage

    @classmethod
    def fits(cls, deployment: Deployment, host: str) -> bool:
        return deployment.proxy is not None

    @classmethod
    def draw(cls, rng: Random, deployment: Deployment, host: str, seconds: float) -> Fault:
        # With a transparent proxy, nobody could tell that from the end of the process.
        may_hide = deployment.proxy is not ProxyKind.TRANSPARENT
        return cls(host, seconds, rng.choice([outage for outage in Outage if may_hide or outage is not Outage.HIDES]))

    def __str__(self) -> str:
        return f"{self.outage.value.format(host=self.host)} for {self.seconds:g} s"

    def perform(self, stage: Stage) -> None:
        assert stage.proxy
        everybody = list(stage.hosts)
        hosts = everybody if self.outage is Outage.RESTARTS else [self.host]
        with ExitStack() as repairs:
            if self.outage is not Outage.CLOSES:
                pairs = [_between(hosts, everybody), _between(everybody, hosts)]
                repairs.enter_context(stage.network.firewall([f"{pair} tcp flags == syn {RESET}" for pair in pairs]))
            repairs.enter_context(stage.proxy.cut(hosts, self.host if self.outage is Outage.HIDES else None))
            time.sleep(self.seconds)
