"""Draws a deployment and its failures from a seed. Failures name their hosts as in `lossless/catalog.py`."""

from dataclasses import replace
from random import Random

from faults.link_faults import Firewall, Verdict
from faults.process_faults import End, Pause, Restart, Return
from lossless.catalog import Failure, Scenario
from machines.deployment import CLUSTER, GROUP, GROUP_WITH_WITNESS, PAIR, SENTINEL_GROUP, Machines
from machines.power_failure import Files, PowerFailure

FAILURES_PER_SEED = 5
# Seeds take these in turn.
DEPLOYMENTS = (CLUSTER, SENTINEL_GROUP, CLUSTER, replace(SENTINEL_GROUP, replicas=2), PAIR, GROUP, GROUP_WITH_WITNESS)
BOOT_SECONDS = (1, 40)
NETWORK_SECONDS = (0.5, 3)
# A supervisor restarts a process within this time.
RESTART_SECONDS = 1

# Each master boots within the timeout, while its peers' retransmissions have backed off.
QUICK = [
    Scenario(CLUSTER, ((PowerFailure(CLUSTER.masters[0], 8),),)),
    Scenario(SENTINEL_GROUP, ((PowerFailure(SENTINEL_GROUP.masters[0], 14, Files.CONFIGURATION),),)),
    Scenario(PAIR, ((PowerFailure(PAIR.masters[0], 2),),)),
    Scenario(GROUP, ((PowerFailure(GROUP.masters[0], 2, Files.NONE),), (Restart(GROUP.masters[0], 3),))),
]


def _draw_power_failure(rng: Random, deployment: Machines) -> Failure:
    host = rng.choice(deployment.masters if rng.random() < 0.7 else deployment.hosts)
    # Half of the machines boot within the timeout in any case, because then no failover hides what they have lost.
    longest = rng.choice([deployment.timeout_seconds, BOOT_SECONDS[1]])
    seconds = round(rng.uniform(BOOT_SECONDS[0], longest), 1)
    # Without voters, an empty master empties its replica, as in Redis.
    files = Files.SYNCED if deployment.kind == "pair" else rng.choices(list(Files), [3, 1, 1])[0]
    network_seconds = round(rng.uniform(*NETWORK_SECONDS), 1) if rng.random() < 0.3 else 0
    return (PowerFailure(host, seconds, files, network_seconds),)


def _draw_member_failure(rng: Random, deployment: Machines) -> Failure:
    """A member of a group is one process, so each fault hits its server and its voter together."""
    host = rng.choice(deployment.masters if rng.random() < 0.7 else deployment.hosts)
    short = round(rng.uniform(0, RESTART_SECONDS), 2)
    long = round(rng.uniform(RESTART_SECONDS + 0.1, 2.5 * deployment.timeout_seconds), 1)
    weights = {
        (Restart(host, long),): 4,
        (Restart(host, short),): 2,
        (Restart(host, rng.choice([short, long]), returns=Return.WITHOUT_DATA),): 1,
        (Restart(host, rng.choice([short, long]), returns=Return.WITHOUT_FILES),): 2,
        (Restart(host, rng.choice([short, long]), End.STOP),): 2,
        (Pause(host, long),): 2,
        (Firewall(host, long, Verdict.DROP),): 2,
        _draw_power_failure(rng, deployment): 5,
    }
    return rng.choices(list(weights), list(weights.values()))[0]


def draw(seed: int, failures: int) -> Scenario:
    rng, deployment = Random(seed), DEPLOYMENTS[seed % len(DEPLOYMENTS)]
    draw_failure = _draw_member_failure if deployment.is_group else _draw_power_failure
    return Scenario(deployment, tuple(draw_failure(rng, deployment) for _ in range(failures)))
