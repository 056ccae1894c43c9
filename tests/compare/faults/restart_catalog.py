"""Draws a full restart from a seed."""

from dataclasses import replace
from random import Random

from faults.deployment import SENTINELS, Deployment, Persistence
from faults.full_restart import FullRestart, Start, Stop
from faults.process_faults import End
from faults.schedule import Schedule

LONGEST_GAP_SECONDS = 10


def _fixed(deployment: Deployment, restart: FullRestart) -> Schedule:
    return Schedule(deployment, ((0, restart),))


QUICK = [
    # A cache must not return to the file that a full sync has left.
    _fixed(
        Deployment(True, 1, 5, Persistence.NONE, other_replicas=0),
        FullRestart(
            synced_replicas=("a1",),
            stops=(Stop("a1"), Stop("a0", 0.1), Stop("b0"), Stop("c0")),
            starts=tuple(map(Start, ["a0", "a1", "b0", "c0"])),
        ),
    ),
    # The Sentinels may remember a failover that the servers' configuration has forgotten.
    _fixed(
        Deployment(False, 2, 5, Persistence.EVERYSEC, resets_config=True),
        FullRestart(
            stops=(Stop("a1"), Stop("a0", 0.1), Stop("a2", 2), *map(Stop, SENTINELS)),
            starts=tuple(map(Start, ["a0", "a1", "a2", *SENTINELS])),
        ),
    ),
    # No configuration remembers it.
    _fixed(
        Deployment(False, 1, 5, Persistence.EVERYSEC, resets_config=True, resets_sentinel_config=True),
        FullRestart(
            stops=(Stop("a0"), Stop("a1", 2), *map(Stop, SENTINELS)),
            starts=tuple(map(Start, ["a0", "a1", *SENTINELS])),
        ),
    ),
    # An emptied master must wait for a replica that loads for longer than the timeout.
    _fixed(
        Deployment(True, 1, 3, Persistence.RDB, other_replicas=0),
        FullRestart(
            stops=(Stop("a1"), Stop("a0", 0.1), Stop("b0"), Stop("c0")),
            empties_master=True,
            starts=(Start("b0"), Start("c0"), Start("a1", load_seconds=10), Start("a0", 0.1)),
        ),
    ),
]


def draw_deployment(rng: Random) -> Deployment:
    is_cluster = rng.random() < 0.45
    return Deployment(
        is_cluster,
        replicas=rng.choice([1, 1, 2]),
        timeout_seconds=rng.choice([3, 5, 5]),
        persistence=rng.choices(list(Persistence), [3, 3, 3, 2])[0],
        directives=("cluster-require-full-coverage no",) if is_cluster and rng.random() < 0.3 else (),
        resets_config=not is_cluster and rng.random() < 0.55,
        resets_sentinel_config=not is_cluster and rng.random() < 0.4,
        other_replicas=rng.choice([0, 1]),
    )


def draw_sequence(rng: Random, deployment: Deployment, hosts: list[str]) -> list[tuple[str, float]]:
    """Returns the hosts in any order, each with its gap. Scripts often go by role, and so do half of the orders."""
    hosts = rng.sample(hosts, len(hosts))
    if rng.random() < 0.5:
        hosts.sort(key=lambda host: (host in SENTINELS, host not in deployment.masters), reverse=rng.random() < 0.25)
    ranges = [(0, 0), (0.01, 0.3), (0.5, 2.5), (2.5, LONGEST_GAP_SECONDS)]
    weights = rng.choices([(1, 0, 0, 0), (3, 4, 4, 0), (3, 3, 2, 2)], [1, 6, 3])[0]
    gaps = [round(rng.uniform(*bounds), 2) for bounds in rng.choices(ranges, weights, k=len(hosts) - 1)]
    return list(zip(hosts, [0, *gaps], strict=True))


def _restart(rng: Random, deployment: Deployment) -> FullRestart:
    master, *replicas = deployment.shards[0].hosts
    has_files = deployment.persistence is not Persistence.NONE
    empties_master = has_files and rng.random() < 0.25
    load_seconds = {}
    if has_files and rng.random() < (0.6 if empties_master else 0.2):
        slow_host = rng.choice(replicas if empties_master else [master, *replicas])
        load_seconds[slow_host] = round(rng.uniform(1, 2 * deployment.timeout_seconds + 6), 1)
    killed_share = rng.choices([0, 0.3, 1], [15, 4, 1])[0]
    late = [host for host in deployment.servers if host not in deployment.masters] if rng.random() < 0.2 else []

    def starts(hosts: list[str]) -> tuple[Start, ...]:
        return tuple(Start(host, gap, load_seconds.get(host, 0)) for host, gap in draw_sequence(rng, deployment, hosts))

    return FullRestart(
        seconds=round(rng.uniform(0, LONGEST_GAP_SECONDS if rng.random() < 0.1 else 0.5), 2),
        stops=tuple(
            Stop(host, gap, End.KILL if rng.random() < killed_share else End.STOP)
            for host, gap in draw_sequence(rng, deployment, deployment.hosts)
        ),
        starts=starts([host for host in deployment.hosts if host not in late]),
        late_starts=starts(late) if late else (),
        empties_master=empties_master,
        synced_replicas=tuple(host for host in replicas if rng.random() < (0.25 if has_files else 0.7)),
    )


def draw(seed: int, is_mixed: bool) -> Schedule:
    rng = Random(seed)
    deployment = draw_deployment(rng)
    faults = ((round(rng.random(), 2), _restart(rng, deployment)),)
    if is_mixed:
        hosts = rng.sample(deployment.hosts, rng.randint(1, len(deployment.hosts) // 2))
        deployment = replace(deployment, mixed_hosts=tuple(sorted(hosts)))
    return Schedule(deployment, faults)
