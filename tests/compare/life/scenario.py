"""What a seed determines: the features of a cluster, and the steps of its life."""

from dataclasses import dataclass
from enum import Enum
from random import Random

STEPS = 10
FEWEST_SHARDS, MOST_SHARDS = 3, 5
FEATURE_SHARE = 0.55
FAULT_SHARE = 0.7
CONFIGS = DOCUMENTED, DEVELOPERS = "documented/redis-6379.conf", "developers/redis-7000.conf"


class Feature(Enum):
    FULL_CACHE = "full cache"
    SYNC = "sync"
    TLS = "TLS"
    USERS = "users"
    THREADS = "threads"
    FUNCTIONS = "functions"
    INDEX = "JSON index"
    DATABASES = "databases"
    SENTINELS = "Sentinels"
    STORE = "backups in S3"
    LAST_RELEASE = "last release"


IMPOSSIBLE = {(Feature.SYNC, Feature.LAST_RELEASE): "the manual turns sync on only after the last node is upgraded"}


class Operation(Enum):
    GROW = "grow"
    SHRINK = "shrink"
    REBALANCE = "rebalance"
    FAIL_OVER = "fail over"
    ROLLING_RESTART = "rolling restart"
    BACKUP = "backup"
    RESTORE = "restore"
    PRUNE = "prune"
    REPLACE_NODE = "replace a node"
    REPLACE_SHARD = "replace a shard"
    RECOVER = "recover most masters"
    OUTAGE = "outage of a master"
    REPAIR = "repair through an old view"
    CHANGE = "change all nodes"
    ROTATE = "rotate a password"

    @property
    def keeps_replicas(self) -> bool:
        """Whether each master has a replica with its data throughout."""
        return self in (Operation.REBALANCE, Operation.BACKUP, Operation.RESTORE, Operation.OUTAGE)


class Fault(Enum):
    KILL = "kill -9"
    STOP = "SIGTERM"
    POWER = "power failure"
    DATA_LOSS = "loss of the data files"
    HANG = "SIGSTOP"
    ISOLATION = "isolation"
    HUNG_DISK = "hung disk"
    TOOL_KILL = "kill -9 of the tool"
    TOOL_INTERRUPT = "Ctrl-C"


OF_TOOL = (Fault.TOOL_KILL, Fault.TOOL_INTERRUPT)
CRASHES = (Fault.KILL, Fault.POWER, Fault.DATA_LOSS)


@dataclass(frozen=True)
class Step:
    operation: Operation
    # Hits each command of the operation.
    fault: Fault | None = None

    def __str__(self) -> str:
        return self.operation.value + (f" with {self.fault.value}" if self.fault else "")


@dataclass(frozen=True)
class Scenario:
    # For the choices within the steps.
    seed: int
    # A file in `configs/`.
    config: str
    features: tuple[Feature, ...]
    steps: tuple[Step, ...]
    min_sync_replicas: int = 0
    # The share of the faults that outlast the node timeout.
    long_fault_share: float = 0.3

    def __str__(self) -> str:
        minimum = [f"min-sync-replicas {self.min_sync_replicas}"] if self.min_sync_replicas else []
        return ", ".join([self.config.partition("/")[0], *(feature.value for feature in self.features), *minimum])


# Each node returns with its files, and is given 15 s to answer. So this also suits a slow build on a busy machine.
QUICK = Scenario(
    seed=3,
    config=DOCUMENTED,
    features=(
        Feature.FULL_CACHE,
        Feature.USERS,
        Feature.THREADS,
        Feature.FUNCTIONS,
        Feature.INDEX,
        Feature.DATABASES,
        Feature.STORE,
    ),
    steps=(
        Step(Operation.BACKUP),
        Step(Operation.RESTORE, Fault.TOOL_KILL),
        Step(Operation.REBALANCE, Fault.TOOL_KILL),
        Step(Operation.RESTORE, Fault.KILL),
        Step(Operation.GROW),
    ),
    long_fault_share=0,
)


def _draw_fault(rng: Random, operation: Operation) -> Fault | None:
    if operation is Operation.OUTAGE:
        return rng.choice([fault for fault in Fault if fault not in OF_TOOL])
    if operation is Operation.REPAIR:
        return rng.choice([Fault.KILL, Fault.STOP])
    if rng.random() > FAULT_SHARE:
        return None
    if operation in (Operation.RECOVER, Operation.REPLACE_SHARD, Operation.PRUNE):
        return rng.choice(OF_TOOL)
    return rng.choice([fault for fault in Fault if operation.keeps_replicas or fault is not Fault.DATA_LOSS])


def _draw_steps(rng: Random) -> tuple[Step, ...]:
    steps: list[Step] = []
    for _ in range(STEPS):
        done = [step.operation for step in steps]
        shards = FEWEST_SHARDS + done.count(Operation.GROW) - done.count(Operation.SHRINK)
        has_backup = Operation.BACKUP in done
        weights = dict.fromkeys(Operation, 2) | {
            Operation.GROW: 2 * (MOST_SHARDS - shards),
            Operation.SHRINK: 6 * (shards - FEWEST_SHARDS),
            Operation.REBALANCE: 3,
            Operation.BACKUP: 1 if has_backup else 5,
            Operation.RESTORE: 4 * has_backup,
            Operation.PRUNE: 2 * has_backup,
            Operation.REPLACE_SHARD: int(has_backup),
            Operation.RECOVER: 1,
            Operation.REPAIR: 1,
        }
        (operation,) = rng.choices(list(weights), list(weights.values()))
        steps.append(Step(operation, _draw_fault(rng, operation)))
    return tuple(steps)


def draw(seed: int, has_last_release: bool) -> Scenario:
    rng = Random(seed)
    features = [feature for feature in Feature if rng.random() < FEATURE_SHARE]
    for pair in IMPOSSIBLE:
        if set(pair) <= set(features):
            features.remove(rng.choice(pair))
    usable = tuple(feature for feature in features if has_last_release or feature is not Feature.LAST_RELEASE)
    minimum = int(Feature.SYNC in features and rng.random() < 0.3)
    config, steps = rng.choice(CONFIGS), _draw_steps(rng)
    return Scenario(seed, config, usable, steps, minimum)
