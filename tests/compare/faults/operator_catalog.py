"""Draws an operator's action from a seed."""

from dataclasses import replace
from random import Random

from faults.deployment import Deployment, Persistence
from faults.full_restart import Start, Stop
from faults.operator_actions import Change, Cloning, DirectoryChange
from faults.process_faults import End
from faults.restart_catalog import draw_deployment, draw_sequence
from faults.schedule import Schedule

# A master that was shut down cleanly is replaced this long before the timeout.
ELECTION_SECONDS = 0.6
# Long enough to show a write that is held for too long.
CLONE_SECONDS = 10
CLONE_SHARE = 0.15
WEIGHTS = {Change.DUMP: 3, Change.ONLY_DUMP: 3, Change.EMPTY: 1, Change.ROLLBACK: 6}

_FIRST_IMPORT = DirectoryChange(change=Change.ONLY_DUMP, targets=("a0",), stops=(Stop("a0"),), starts=(Start("a0"),))
_ROLLBACK = DirectoryChange(
    change=Change.ROLLBACK,
    targets=("a0", "a1"),
    stops=(Stop("a0"), Stop("a1")),
    starts=(Start("a0"), Start("a1")),
    changes_roles=True,
)
_SLOW_RESTORE = replace(_FIRST_IMPORT, change=Change.DUMP, starts=(Start("a0", load_seconds=5),))
QUICK = [
    # An empty replica must not replace the first import.
    Schedule(Deployment(False, 1, 5, Persistence.RDB, is_unused=True), ((0, _FIRST_IMPORT),)),
    # Two nodes that go back to their former roles must not end as replicas of each other.
    Schedule(Deployment(True, 1, 3, Persistence.EVERYSEC, other_replicas=0), ((0, _ROLLBACK),)),
    # A replica must not replace a master that loads a dump after a clean stop.
    Schedule(Deployment(True, 1, 10, Persistence.RDB, other_replicas=0), ((0, _SLOW_RESTORE),)),
]


def _seconds(rng: Random, timeout: int) -> float:
    """Draws a stop that is shorter than the grace period and the timeout, between them, or longer than both."""
    grace = timeout - ELECTION_SECONDS
    ranges = [(0, 0.5), (0.5, grace), (grace, timeout), (timeout, timeout + 5)]
    return round(rng.uniform(*rng.choice(ranges)), 2)


def _directory_change(rng: Random, deployment: Deployment) -> tuple[Deployment, DirectoryChange]:
    change = rng.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]
    shard = list(deployment.shards[0].hosts)
    if change in (Change.DUMP, Change.ONLY_DUMP):
        deployment = replace(deployment, is_unused=rng.random() < 0.6)
        targets, changes_roles = rng.choices([shard[:1], shard], [4, 1])[0], False
    else:
        weights = [3, 1, 0 if change is Change.EMPTY else 3]
        targets, changes_roles = rng.choices([shard[:1], shard[1:2], shard], weights)[0], rng.random() < 0.45
    if change is Change.ROLLBACK and deployment.persistence is Persistence.NONE:
        deployment = replace(deployment, persistence=Persistence.RDB)
    hosts = rng.choices([targets, shard, deployment.hosts], [3, 1, 1])[0]
    end = End.KILL if rng.random() < 0.15 else End.STOP
    return deployment, DirectoryChange(
        seconds=_seconds(rng, deployment.timeout_seconds),
        change=change,
        targets=tuple(targets),
        stops=tuple(Stop(host, gap, end) for host, gap in draw_sequence(rng, deployment, hosts)),
        starts=tuple(Start(host, gap) for host, gap in draw_sequence(rng, deployment, hosts)),
        changes_roles=changes_roles,
    )


def _cloning(rng: Random, deployment: Deployment) -> tuple[Deployment, Cloning]:
    originals = rng.choice([["a0"], ["a1"], deployment.servers])
    clones = tuple(f"x{number}" for number in range(len(originals)))
    return replace(deployment, clones=clones), Cloning(seconds=CLONE_SECONDS, originals=tuple(originals))


def draw(seed: int) -> Schedule:
    rng = Random(seed)
    deployment = replace(draw_deployment(rng), timeout_seconds=rng.choice([3, 5, 8]))
    deployment, action = (_cloning if rng.random() < CLONE_SHARE else _directory_change)(rng, deployment)
    return Schedule(deployment, ((round(rng.random(), 2), action),))
