"""Draws a deployment and its failures from a seed. Seeds take the kinds of deployments in turn.

A failure names the hosts as if no failover had happened. The trial gives it to the hosts that have those roles.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from random import Random

from faults.deployment import Deployment, Persistence
from faults.link_faults import Direction, Firewall, Verdict
from faults.process_faults import End, Pause, Restart, Return
from faults.schedule import Fault

FAILURES_PER_SEED = 10
TIMEOUT_SECONDS = 2
DISK_BYTES = 256 << 20
DEPLOYMENTS = ("cluster", "sentinel", "group")

# One fault, or the same fault of a replica and a voter that share a host.
Failure = tuple[Fault, ...]
KINDS: dict[type[Fault], str] = {Restart: "restart", Firewall: "partition", Pause: "pause"}


@dataclass(frozen=True)
class Scenario:
    deployment: Deployment
    failures: tuple[Failure, ...]


def _deployment(kind: str, replicas: int, persistence: Persistence) -> Deployment:
    is_cluster, is_group = kind == "cluster", kind == "group"
    return Deployment(is_cluster, replicas, TIMEOUT_SECONDS, persistence, disk_bytes=DISK_BYTES, is_group=is_group)


# With `replication-mode async`, each isolation loses writes.
QUICK = [
    Scenario(
        _deployment(kind, 1, persistence),
        (
            (Firewall("a0", TIMEOUT_SECONDS + 2.5, Verdict.DROP),),
            (Restart("a0", 0.1, returns=returns),),
            (Pause("a1", 1),),
        ),
    )
    for kind, persistence, returns in [
        ("cluster", Persistence.NONE, Return.WITHOUT_DATA),
        ("sentinel", Persistence.EVERYSEC, Return.WITHOUT_DATA),
        ("group", Persistence.EVERYSEC, Return.WITHOUT_FILES),
    ]
]


def _partition(rng: Random, deployment: Deployment, host: str, seconds: float) -> Fault:
    others = [other for other in deployment.hosts if other != host]
    peers = rng.choice([[], sorted(rng.sample(others, rng.randrange(1, len(others))))])
    verdict = rng.choices([Verdict.DROP, Verdict.RESET], [3, 1])[0]
    return Firewall(host, seconds, verdict, rng.choices(list(Direction), [6, 2, 2, 1, 1])[0], tuple(peers))


def draw_failure(rng: Random, deployment: Deployment) -> Failure:
    hosts = deployment.hosts if deployment.is_group else deployment.shards[0].hosts
    host = "a0" if rng.random() < 0.7 else rng.choice(hosts[1:])
    # It ends before a drop, before an election, around one, or after one.
    spans = [(0, 0.3), (0.3, 1.5), *((TIMEOUT_SECONDS + after, TIMEOUT_SECONDS + after + 2) for after in (0, 2))]
    seconds = round(rng.uniform(*rng.choices(spans, [1, 1, 2, 4])[0]), 2)
    end = rng.choices(list(End), [4, 1, 2])[0]
    returns = rng.choices([Return.WITH_FILES, Return.WITHOUT_DATA], [3, 1])[0]
    # Only the member of a group knows that it has lost its directory.
    if deployment.is_group and rng.random() < 0.25:
        returns = Return.WITHOUT_FILES
    restart = Restart(host, seconds, end, returns, vanishes=end is End.POWER)
    fault = rng.choices([restart, Pause(host, seconds), _partition(rng, deployment, host, seconds)], [4, 1, 5])[0]
    if host != "a0" and not deployment.is_group and not isinstance(fault, Firewall) and rng.random() < 0.5:
        return fault, replace(fault, host=rng.choice(deployment.sentinels or deployment.masters[1:]))
    return (fault,)


def draw(seed: int, failures: int) -> Scenario:
    rng = Random(seed)
    persistence = rng.choices(list(Persistence), [2, 1, 3, 1])[0]
    deployment = _deployment(DEPLOYMENTS[seed % len(DEPLOYMENTS)], rng.choice([1, 1, 2]), persistence)
    return Scenario(deployment, tuple(draw_failure(rng, deployment) for _ in range(failures)))


def with_hosts(fault: Fault, hosts: Mapping[str, str]) -> Fault:
    if isinstance(fault, Firewall):
        fault = replace(fault, peers=tuple(hosts[peer] for peer in fault.peers))
    return replace(fault, host=hosts[fault.host])
