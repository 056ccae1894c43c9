"""The operations of the manual, as an operator carries them out."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random

from faults.deployment import address_of
from harness.waiting import ServerFailure, require, wait_until_passes
from life import changes, checks
from life.clients import Application
from life.cluster import Cluster, Node, View, eventually, parse_slots
from life.history import History, Key, Value
from life.scenario import FEWEST_SHARDS, OF_TOOL, Fault, Feature, Operation
from life.settings import CACHE_BYTES, FOLDER, NODES, endpoint
from life.terminal import SHORT_FAULT_SECONDS, Terminal

# A manual failover ends after 5 s.
FAILOVER_SECONDS = 7
# Asks `Operator.restart_on_request`, and waits for it.
RESTART_COMMAND = "touch restart-$BALAS_HOST; while [ -e restart-$BALAS_HOST ]; do sleep 0.2; done"


@dataclass(frozen=True)
class Backup:
    location: str
    # The slots of each file.
    files: dict[str, list[range]]
    # Of the step that has made it.
    history: History
    begin: float


def _declares(line: str, key: Key) -> bool:
    """Whether a line of a plan says that the key is deleted or overwritten."""
    slots = parse_slots(line.partition(" in slots ")[2].partition("(")[0].split())
    return (
        line.startswith(("Deletes on ", "Overwrites on ", "May lose "))
        and ("keys in all databases" in line or f"keys in database {key.database}" in line)
        and (not slots or any(key.slot in each for each in slots))
    )


class Operator:
    # Of the present step.
    _terminal: Terminal
    _view: View
    _rng: Random

    def __init__(self, cluster: Cluster, application: Application, program: Path) -> None:
        self.shards = FEWEST_SHARDS
        self._cluster, self._application, self._program = cluster, application, program
        self._backups: list[Backup] = []
        self._removed: list[str] = []

    def carry_out(self, terminal: Terminal, view: View, rng: Random) -> None:
        self._terminal, self._view, self._rng = terminal, view, rng
        operations: dict[Operation, Callable[[], None]] = {
            Operation.GROW: self._grow,
            Operation.SHRINK: self._shrink,
            Operation.REBALANCE: self._rebalance,
            Operation.FAIL_OVER: self._fail_over,
            Operation.ROLLING_RESTART: self._rolling_restart,
            Operation.BACKUP: self._backup,
            Operation.RESTORE: self._restore,
            Operation.PRUNE: self._prune,
            Operation.REPLACE_NODE: self._replace_node,
            Operation.REPLACE_SHARD: self._replace_shard,
            Operation.RECOVER: self._recover,
            Operation.OUTAGE: self._outage,
            Operation.REPAIR: self._repair,
            Operation.CHANGE: partial(changes.change, self._cluster, terminal, rng),
            Operation.ROTATE: partial(changes.rotate, self._cluster, terminal, rng),
        }
        operations[terminal.step.operation]()

    @property
    def _masters(self) -> list[str]:
        return [master.host for master in self._view.masters]

    def _any_shard(self) -> list[Node]:
        master = self._rng.choice(self._view.masters)
        return [master, *self._view.replicas_of(master)]

    def _way_to_move(self) -> str:
        """Key by key, only a synchronous shard promises to keep the keys if a node fails."""
        is_safe = self._terminal.step.fault in (None, *OF_TOOL) or self._cluster.settings.has(Feature.SYNC)
        return "--key-by-key" if self._rng.random() < 0.25 and is_safe else ""

    def _add(self, options: str) -> None:
        cluster = self._cluster
        host = self._removed.pop() if self._removed else next(host for host in NODES if host not in cluster.hosts)
        cluster.start(host, self._program)
        # The tool must neither copy nor save the policy that a node has while it is watched.
        if cluster.changed:
            cluster.evictions.unwatch_all()
        elif cluster.settings.has(Feature.FULL_CACHE):
            cluster.evictions.watch(host)
            options += " --keep-settings"
        self._terminal.run(f"cluster add-node {endpoint(host)} {{any}} {options}", [host, cluster.members[-1]])
        cluster.members.append(host)

    def _grow(self) -> None:
        way = self._way_to_move()
        self._add(way)
        self._add(f"--replica {way}")
        self.shards += 1

    def _shrink(self) -> None:
        hosts, way = [node.host for node in self._any_shard()], self._way_to_move()
        if self._rng.random() < 0.25:
            self._terminal.run(f"cluster rebalance {{any}} --weight {endpoint(hosts[0])}=0 {way}", hosts)
        output = ""
        for number, host in enumerate(hosts):
            self._cluster.members.remove(host)
            output += self._terminal.run(f"cluster remove-node {endpoint(host)} {{any}} {way}", hosts[number:])
            self._cluster.retire(host)
            self._removed.append(host)
        self.shards -= 1
        # After a failover, a replica may have migrated away from the master of one that was about to leave.
        if "will have no replica" in output:
            self._share_spare_replicas()

    def _share_spare_replicas(self) -> None:
        view = eventually(self._cluster.agreed_view)
        spares = [replica for master in view.masters for replica in view.replicas_of(master)[1:]]
        orphans = [master for master in view.masters if not view.replicas_of(master)]
        for spare, master in zip(spares, orphans, strict=False):
            tool = self._terminal.start(f"cluster add-node {endpoint(spare.host)} {{any}} --replica-of {master.id}")
            require(tool.succeeds(), f"a spare replica does not move: {tool}")

    def _rebalance(self) -> None:
        master, weight = self._any_shard()[0], self._rng.choice([0.6, 1.5])
        # Like `redis-cli`, this command does not continue after a fault.
        if not self._terminal.step.fault and self._rng.random() < 0.5:
            self._terminal.run(f"cli --cluster rebalance {{any}} --cluster-weight {master.id}={weight}")
            return
        options = f"--by {self._rng.choice(['slots', 'slots', 'keys', 'memory'])} {self._way_to_move()}"
        self._terminal.run(f"cluster rebalance {{any}} --weight {master.id}={weight} {options}", self._masters)

    def _fail_over(self) -> None:
        master, replica = (node.host for node in self._any_shard()[:2])

        def require_promoted() -> None:
            require(self._cluster.info(replica)["role"] == "master", f"{replica} does not take over")

        def is_done() -> bool:
            with suppress(ServerFailure):
                wait_until_passes(require_promoted, FAILOVER_SECONDS)
                return True
            return False

        self._terminal.run(f"cli -e -h {address_of(replica)} cluster failover", [master, replica], 0.1, is_done)
        eventually(require_promoted)

    def _rolling_restart(self) -> None:
        cluster = self._cluster
        before = {host: cluster.info(host)["run_id"] for host in cluster.members}
        allow = "--allow-outage" if cluster.settings.scenario.min_sync_replicas else ""
        # `evictions.py` does not save its directives.
        allow += " --allow-changes" if cluster.settings.has(Feature.FULL_CACHE) else ""
        self._terminal.run(f"cluster restart {{any}} --timeout 120 {allow} --command '{RESTART_COMMAND}'", seconds=25)
        for host, run_id in before.items():
            require(cluster.info(host)["run_id"] != run_id, f"{host} has not restarted")

    def restart_on_request(self) -> None:
        """Acts as the service manager. A restart also upgrades a node of the last release."""
        cluster, hosts = self._cluster, {f"restart-{address_of(host)}": host for host in NODES}
        while True:
            time.sleep(0.2)
            for request in FOLDER.glob("restart-*"):
                host = cluster.hosts[hosts[request.name]]
                with host.control:
                    cluster.evictions.unwatch(host.name)
                    host.stop()
                    cluster.install(host.name, self._program)
                    host.start()
                request.unlink()

    def _listed(self) -> dict[str, dict[str, list[range]]]:
        """Returns the files of each complete backup, by its location."""
        listing = self._terminal.start(f"backup --list {self._cluster.backups}")
        if not listing.succeeds() and "nothing with this prefix" in listing.output:
            return {}
        output = self._terminal.require(f"backup --list --json {self._cluster.backups} 2>/dev/null")
        return {
            backup["location"]: {
                file["name"]: [range(first, last + 1) for first, last in file["slots"]]
                for file in backup["manifest"]["files"]
            }
            for backup in json.loads(output)
        }

    def _backup(self) -> None:
        cluster, begin = self._cluster, self._cluster.journal.now()
        location = f"{cluster.backups}/{begin:.3f}"
        option = self._rng.choice(["", "", "--from-masters", "--one-by-one"])
        self._terminal.run(
            f"backup {{any}} {location} {option}", seconds=0.4, is_done=lambda: location in self._listed()
        )
        self._terminal.require(f"backup --verify {location}")
        self._backups.append(Backup(location, self._listed()[location], cluster.history, begin))

    def _prune(self) -> None:
        self._backup()
        keep = self._rng.randint(1, len(self._backups) - 1)
        self._terminal.run(f"backup --prune {self._cluster.backups} --keep {keep}", seconds=0.1)
        listed = self._listed()
        require(all(backup.location in listed for backup in self._backups[-keep:]), "a new backup was pruned")
        self._backups = [backup for backup in self._backups if backup.location in listed]
        for backup in self._backups:
            self._terminal.require(f"backup --verify {backup.location}")

    def _restore(self) -> None:
        backup = self._rng.choice(self._backups)
        files = backup.files
        name = self._rng.choice(list(files)) if self._rng.random() < 0.3 else ""
        slots = files[name] if name else [slots for of_file in files.values() for slots in of_file]
        with self._application.paused():
            self._load(backup, f"{backup.location}/{name}", slots, is_merge=self._rng.random() < 0.3)

    def _load(self, backup: Backup, source: str, slots: list[range], is_merge: bool) -> None:
        """Requires: the application is paused."""
        cluster = self._cluster
        before = checks.nothing_is_lost(cluster)
        eventually(lambda: checks.replicas_are_equal(cluster))
        line = f"restore {source} {{any}} {'--merge' if is_merge else '--replace'}"
        # A full cache has room only for its own backup, in place of its keys.
        is_own = all(list(master.slots) in backup.files.values() for master in self._view.masters)
        fits = is_own and not is_merge
        with self._without_limit([] if fits else cluster.members):
            output = self._terminal.run(line, self._masters)
            if not is_merge and not cluster.settings.has(Feature.FULL_CACHE):
                ranges = ",".join(f"{each[0]}-{each[-1]}" for each in slots)
                self._terminal.require(f"diff {source} {{any}} --slots {ranges} --keys-only")
        for key in cluster.keys:
            if any(key.slot in each for each in slots):
                saved = backup.history.possible(key, since=backup.begin)
                cluster.history.first[key] = {value or before[key] for value in saved} if is_merge else saved
        self._require_declared(before, output)

    def _require_declared(self, before: dict[Key, Value], output: str) -> None:
        for key, value in checks.nothing_is_lost(self._cluster).items():
            if before[key] not in (None, value):
                require(any(_declares(line, key) for line in output.splitlines()), f"no plan has named {key}")

    @contextmanager
    def _without_limit(self, hosts: list[str]) -> Iterator[None]:
        """Lifts `maxmemory` on these nodes of a full cache."""
        cluster = self._cluster

        def limit(size: int) -> None:
            for host in set(hosts) & set(cluster.members) if cluster.settings.has(Feature.FULL_CACHE) else ():
                cluster.evictions.unwatch(host)
                cluster.ask_all(host, [["CONFIG", "SET", "maxmemory", size], ["CONFIG", "REWRITE"]])

        limit(0)
        yield
        limit(CACHE_BYTES)

    def _forget(self, node: Node) -> None:
        def is_forgotten() -> bool:
            views = (self._cluster.state(host)[0] for host in self._cluster.members)
            return any(all(other.id != node.id for other in view) for view in views)

        # Any fault can end the first run after the node is forgotten. A second run then fails, because it cannot tell
        # the address from a misspelled one.
        name = self._rng.choice([node.id, endpoint(node.host)])
        is_done = is_forgotten if name != node.id and self._terminal.step.fault else None
        self._terminal.run(f"cluster remove-node {name} {{any}}", is_done=is_done)

    def _replace_node(self) -> None:
        node = self._rng.choice(self._any_shard())
        self._terminal.victim(node.host).lose()
        eventually(lambda: checks.serves(self._cluster, without=(node.host,)))
        self._forget(node)
        self._add("--replica")

    def _replace_shard(self) -> None:
        cluster, shard, backup = self._cluster, self._any_shard(), self._rng.choice(self._backups)
        with self._application.paused():
            before = checks.nothing_is_lost(cluster)
            for node in reversed(shard):
                self._terminal.victim(node.host).lose()
            cluster.history.first |= {key: {None} for key in cluster.keys if shard[0].owns(key.slot)}
            self._require_declared(before, self._terminal.run("cluster fix {any} --abandon-unreachable"))
            ranges = ",".join(f"{slots[0]}-{slots[-1]}" for slots in shard[0].slots)
            self._load(backup, f"--slots {ranges} {backup.location}", list(shard[0].slots), is_merge=True)
        for node in reversed(shard):
            self._forget(node)
        self.shards -= 1
        self._grow()

    def _recover(self) -> None:
        cluster, hosts = self._cluster, self._rng.sample(self._masters, (self.shards + 1) // 2)
        entry = endpoint(self._rng.choice([host for host in cluster.members if host not in hosts]))
        with ExitStack() as faults:
            for host in hosts:
                faults.enter_context(self._terminal.victim(host).suffering(Fault.POWER, has_replica=True))
            self._terminal.run(f"cluster recover {entry} --yes", seconds=2 * cluster.settings.timeout_seconds)
            eventually(lambda: checks.serves(cluster, without=tuple(hosts)))

    def _outage(self) -> None:
        """The master stays away until the cluster serves without it."""
        victim, fault = self._terminal.victim(self._rng.choice(self._masters)), self._terminal.step.fault
        assert fault
        with victim.suffering(fault, has_replica=True):
            eventually(lambda: checks.serves(self._cluster, without=(victim.host,)))
        victim.await_recovery()

    def _repair(self) -> None:
        """A master is away, and the tool asks one that has not heard of its slots. It may refuse, but loses nothing."""
        (away, entry), fault = self._rng.sample(self._view.masters, 2), self._terminal.step.fault
        assert fault
        line = self._rng.choice(["cluster fix {}", "cli --cluster fix {}", "cluster rebalance {}"])
        bounds = [bound for slots in away.slots for bound in (slots[0], slots[-1])]
        with self._terminal.victim(away.host).suffering(fault, has_replica=True):
            self._cluster.ask(entry.host, "CLUSTER", "DELSLOTSRANGE", *bounds)
            tool = self._terminal.start(line.format(endpoint(entry.host)))
            tool.has_ended(self._rng.uniform(0, SHORT_FAULT_SECONDS))
        tool.succeeds()
