"""Draws a schedule from a seed. A new kind of fault is a row in `WEIGHTS`."""

from dataclasses import replace
from random import Random

from faults.deployment import Deployment, Persistence, ProxyKind
from faults.disk_faults import DiskFault, FullDisk, HungDisk, SlowDisk
from faults.link_faults import Direction, Firewall, Outage, ProxyOutage, SlowLink, Verdict
from faults.process_faults import End, Flush, Pause, Removal, Restart
from faults.schedule import Fault, Schedule

# Faults with the second at which each begins.
Timed = list[tuple[float, Fault]]

WEIGHTS: dict[type[Fault], int] = {
    Restart: 11,
    Pause: 2,
    Firewall: 15,
    SlowLink: 4,
    ProxyOutage: 20,
    SlowDisk: 2,
    HungDisk: 3,
    FullDisk: 2,
}
# No fault begins later.
LAST_SECOND = 12
# The data needs a small part of this, so each evicted key is a loss.
MEMORY_LIMIT = ("maxmemory 16mb", "maxmemory-policy allkeys-lru")
# After SENTINEL RESET, a Sentinel finds the replicas with its next INFO.
REDISCOVERY_SECONDS = 12

QUICK = [
    Schedule(
        Deployment(True, 1, 5, Persistence.EVERYSEC, ProxyKind.KEEPS_PORTS),
        ((0, ProxyOutage("a0", 2, Outage.CLOSES)),),
    ),
    Schedule(
        Deployment(False, 1, 5, Persistence.ALWAYS),
        ((0.6, Firewall("a0", 2, Verdict.RESET, Direction.PACKETS_IN)),),
    ),
    Schedule(
        Deployment(True, 1, 5, Persistence.RDB),
        ((0, Restart("a0", 2.5, End.STOP)), (2, Restart("a1", 1))),
    ),
    Schedule(
        Deployment(True, 1, 2, Persistence.EVERYSEC, mixed_hosts=("a1", "b0")),
        ((0, Restart("a0", 5, vanishes=True)), (0, SlowLink("b0", 2, 16000, True)), (1, HungDisk("c1", 1))),
    ),
]


def draw_deployment(rng: Random, is_always_mixed: bool) -> Deployment:
    is_cluster = rng.random() < 0.55
    options = ["cluster-require-full-coverage no", "shutdown-on-sigterm failover"] if is_cluster else []
    deployment = Deployment(
        is_cluster,
        replicas=rng.choice([1, 1, 2]),
        timeout_seconds=rng.choice([2, 3, 4, 5]),
        persistence=rng.choice(list(Persistence)),
        proxy=rng.choices(list(ProxyKind), [1, 2, 1, 2])[0] if rng.random() < 0.2 else None,
        directives=tuple(option for option in options if rng.random() < 0.25),
        resets_config=not is_cluster and rng.random() < 0.3,
    )
    hosts = deployment.hosts
    mixed_hosts = tuple(sorted(rng.sample(hosts, rng.randint(1, len(hosts) // 2))))
    return replace(deployment, mixed_hosts=mixed_hosts) if rng.random() < 0.2 or is_always_mixed else deployment


def _seconds(rng: Random, timeout: int) -> float:
    """Draws few times near the timeout, because chance then decides about a failover."""
    ranges = [(0, 0), (0, 0.5), (0.5, 0.7 * timeout), (0.7 * timeout, timeout + 2), (timeout + 2, 2 * timeout + 4)]
    return round(rng.uniform(*rng.choices(ranges, [1, 2, 7, 1, 6])[0]), 2)


def _host(rng: Random, deployment: Deployment, previous: Fault | None) -> str:
    shard = deployment.shards[0].hosts
    if rng.random() < 0.2:
        return rng.choice(deployment.hosts)
    if previous is None:
        return shard[0]
    return rng.choices(shard, [1 if host == previous.host else 3 for host in shard])[0]


def _fault(rng: Random, deployment: Deployment, earlier: list[Fault]) -> Fault:
    previous = earlier[-1] if earlier else None
    host = _host(rng, deployment, previous)
    weights = {kind: weight for kind, weight in WEIGHTS.items() if kind.fits(deployment, host)}
    if isinstance(previous, Restart):
        weights[Restart] *= 2
    if any(isinstance(fault, DiskFault) and fault.host == host for fault in earlier):
        weights = {kind: weight for kind, weight in weights.items() if not issubclass(kind, DiskFault)}
    kind = rng.choices(list(weights), list(weights.values()))[0]
    return kind.draw(rng, deployment, host, _seconds(rng, deployment.timeout_seconds))


def _any_faults(rng: Random, deployment: Deployment) -> Timed:
    faults: Timed = []
    moment = 0.0
    for _ in range(rng.choices([1, 2, 3, 4], [5, 10, 4, 1])[0]):
        fault = _fault(rng, deployment, [fault for _, fault in faults])
        faults.append((moment, fault))
        # The next one begins during this one, or some time after its end.
        gap = _seconds(rng, deployment.timeout_seconds)
        moment += min(gap, rng.uniform(0.5, 1) * fault.seconds) if rng.random() < 0.6 else fault.seconds + gap / 2
        if moment > LAST_SECOND:
            break
    return faults


def _restarts_in_a_row(rng: Random, deployment: Deployment) -> Timed:
    """Ends the master, and then hosts of its shard, mostly before a timeout has made anybody notice the first end."""
    timeout, hosts = deployment.timeout_seconds, deployment.shards[0].hosts
    first = Restart.draw(rng, deployment, hosts[0], round(rng.uniform(0.3, 0.8 * timeout), 2))
    faults: Timed = [(0, first)]
    moment = rng.uniform(0.3, first.seconds + 0.5)
    # Any replica can be the successor.
    for host in hosts[1:] if rng.random() < 0.8 else hosts[:1]:
        faults.append((moment, Restart.draw(rng, deployment, host, _seconds(rng, timeout))))
        moment += rng.choice([0, rng.uniform(0, 1.5)])
    return faults


def _with_flush(rng: Random, faults: Timed) -> Timed:
    """Puts FLUSHALL before one of the restarts. The shard stays empty until that has ended."""
    index = rng.choice([index for index, (_, fault) in enumerate(faults) if isinstance(fault, Restart)])
    moment, fault = faults[index]
    lead = rng.choice([0.3, 1.5])
    flush = Flush("a0" if index == 0 else "a1", round(lead + fault.seconds + 2, 2))
    return [*faults[:index], (moment, flush), *((at + lead, later) for at, later in faults[index:])]


def draw_faults(rng: Random, deployment: Deployment) -> Timed:
    faults = _restarts_in_a_row(rng, deployment) if rng.random() < 0.25 else _any_faults(rng, deployment)
    if any(isinstance(fault, Restart) for _, fault in faults) and rng.random() < 0.15:
        faults = _with_flush(rng, faults)
    return faults


def schedule_of(rng: Random, deployment: Deployment, faults: Timed) -> Schedule:
    # Much depends on the time since the last heartbeat, and the warm-up always ends at about the same one.
    phase = rng.random()
    return Schedule(deployment, tuple((round(phase + moment, 2), fault) for moment, fault in faults))


def draw(seed: int, is_always_mixed: bool) -> Schedule:
    rng = Random(seed)
    deployment = draw_deployment(rng, is_always_mixed)
    faults = schedule_of(rng, deployment, draw_faults(rng, deployment)).faults
    if not deployment.is_cluster and rng.random() < 0.2:
        faults = ((0, Removal("s2", 1)), *((moment + REDISCOVERY_SECONDS, fault) for moment, fault in faults))
    more = MEMORY_LIMIT if rng.random() < 0.25 else ()
    deployment = replace(deployment, directives=(*deployment.directives, *more), has_audience=rng.random() < 0.4)
    return Schedule(deployment, faults)
