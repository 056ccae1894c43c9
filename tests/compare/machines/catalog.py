"""Draws a deployment and its power failures from a seed. Failures name their hosts as in `lossless/catalog.py`."""

from dataclasses import replace
from random import Random

from lossless.catalog import Failure, Scenario
from machines.deployment import CLUSTER, PAIR, SENTINEL_GROUP, Machines
from machines.power_failure import Files, PowerFailure

FAILURES_PER_SEED = 5
# Seeds take these in turn.
DEPLOYMENTS = (CLUSTER, SENTINEL_GROUP, CLUSTER, replace(SENTINEL_GROUP, replicas=2), PAIR)
BOOT_SECONDS = (1, 40)
NETWORK_SECONDS = (0.5, 3)

# Each master boots within the timeout, while its peers' retransmissions have backed off.
QUICK = [
    Scenario(CLUSTER, ((PowerFailure(CLUSTER.masters[0], 8),),)),
    Scenario(SENTINEL_GROUP, ((PowerFailure(SENTINEL_GROUP.masters[0], 14, Files.CONFIGURATION),),)),
    Scenario(PAIR, ((PowerFailure(PAIR.masters[0], 2),),)),
]


def _draw_failure(rng: Random, deployment: Machines) -> Failure:
    host = rng.choice(deployment.masters if rng.random() < 0.7 else deployment.hosts)
    # Half of the machines boot within the timeout in any case, because then no failover hides what they have lost.
    longest = rng.choice([deployment.timeout_seconds, BOOT_SECONDS[1]])
    seconds = round(rng.uniform(BOOT_SECONDS[0], longest), 1)
    # Without voters, an empty master empties its replica, as in Redis.
    files = Files.SYNCED if deployment.kind == "pair" else rng.choices(list(Files), [3, 1, 1])[0]
    network_seconds = round(rng.uniform(*NETWORK_SECONDS), 1) if rng.random() < 0.3 else 0
    return (PowerFailure(host, seconds, files, network_seconds),)


def draw(seed: int, failures: int) -> Scenario:
    rng, deployment = Random(seed), DEPLOYMENTS[seed % len(DEPLOYMENTS)]
    return Scenario(deployment, tuple(_draw_failure(rng, deployment) for _ in range(failures)))
