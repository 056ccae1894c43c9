"""One life, from the creation of its cluster to the last step or the first finding."""

import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from harness.waiting import ServerFailure, require
from life import checks
from life.clients import BALLAST, Application, new_ballast
from life.cluster import Cluster, View, eventually
from life.history import INDEX, LIBRARY
from life.operations import Operator
from life.scenario import FEWEST_SHARDS, Feature, Scenario
from life.settings import CACHE_BYTES, NODES, Settings, endpoint
from life.terminal import Terminal, Tool
from migrate.data import slot_of

# What a master holds at least if the cache is not full, so that moves and full syncs take some time.
USED_BYTES = 5 << 20
# The clients work for this time before each operation.
LEAD_SECONDS = 1


@dataclass
class Outcome:
    steps: int = 0
    writes: int = 0
    hits: int = 0
    finding: str = ""
    logs: dict[Path, str] = field(default_factory=dict)


def _create(cluster: Cluster, program: Path, last_release: Path, rng: Random) -> None:
    has = cluster.settings.has
    cluster.members += NODES[: 2 * FEWEST_SHARDS]
    old = rng.sample(cluster.members, rng.randint(2, 5)) if has(Feature.LAST_RELEASE) else []
    cluster.journal.note(f"of the last release: {old}")
    for host in cluster.members + cluster.settings.sentinels:
        cluster.start(host, last_release if host in old else program)
    tool = Tool(cluster, program, f"cluster create {' '.join(map(endpoint, cluster.members))} --replicas 1")
    require(tool.succeeds(), str(tool))
    if has(Feature.FUNCTIONS):
        load = ["FUNCTION", "LOAD", "REPLACE", LIBRARY]
        eventually(lambda: [cluster.ask(master.host, *load) for master in cluster.agreed_view().masters])
    eventually(lambda: list(checks.ask_owners(cluster, cluster.agreed_view(), lambda key: key.write("0"))))
    if has(Feature.INDEX):
        master = eventually(lambda: checks.serves(cluster)).masters[0]
        cluster.ask(master.host, *f"FT.CREATE {INDEX} ON JSON PREFIX 1 app:json: SCHEMA $.n AS n NUMERIC".split())


def _fill(cluster: Cluster) -> None:
    goal = CACHE_BYTES if cluster.settings.has(Feature.FULL_CACHE) else USED_BYTES
    for master in cluster.agreed_view().masters:
        info = cluster.info(master.host)
        missing = goal - int(info["used_memory"]) + int(info["mem_not_counted_for_evict"])
        owned = (write for write in iter(new_ballast, None) if master.owns(slot_of(str(write[1]))))
        if writes := [next(owned) for _ in range(0, missing, len(BALLAST))]:
            cluster.ask_all(master.host, writes)


def _check(cluster: Cluster, application: Application, terminal: Terminal, shards: int) -> None:
    eventually(lambda: checks.is_whole(cluster, shards))
    checks.clients_are_served(application)
    with application.paused():
        values = checks.nothing_is_lost(cluster)
        eventually(lambda: checks.replicas_are_equal(cluster))
        eventually(lambda: checks.definitions_are_there(cluster, values))
    eventually(lambda: terminal.require("cluster check {any}"))
    require(not any(host.crashes for host in cluster.hosts.values()), "a process has ended by itself")


def _prepare_step(cluster: Cluster, shards: int) -> View:
    eventually(lambda: _fill(cluster))
    for host in cluster.members:
        cluster.evictions.watch(host)
    time.sleep(LEAD_SECONDS)
    return eventually(lambda: checks.is_whole(cluster, shards))


def run(scenario: Scenario, program: Path, last_release: Path, disk_library: bytes, peers: Path) -> Outcome:
    """Requires: this process has namespaces of its own."""
    cluster, rng, outcome = Cluster(Settings.of(scenario), disk_library, peers), Random(scenario.seed), Outcome()
    application = Application(cluster, rng)
    operator, stage = Operator(cluster, application, program), "creation"
    try:
        _create(cluster, program, last_release, rng)
        if cluster.store:
            cluster.store.wait_until_ready()
        application.start()
        threading.Thread(target=operator.restart_on_request, daemon=True).start()
        for number, step in enumerate(scenario.steps, 1):
            stage, rng = f"step {number}, {step}", Random(f"{scenario.seed} {number}")
            terminal = Terminal(cluster, program, step, rng)
            view = _prepare_step(cluster, operator.shards)
            shards = ["+".join(node.host for node in [master, *view.replicas_of(master)]) for master in view.masters]
            cluster.journal.note(f"==== {stage}: {' '.join(shards)}")
            operator.carry_out(terminal, view, rng)
            _check(cluster, application, terminal, operator.shards)
            outcome.steps, outcome.hits = number, outcome.hits + terminal.hits
    except (OSError, ServerFailure) as failure:
        outcome.finding = f"{stage}: {failure}"
        cluster.journal.note(outcome.finding)
        for host in cluster.hosts:
            with suppress(ServerFailure):
                replies = cluster.ask_all(host, [["CLUSTER", "NODES"], ["INFO", "everything"], ["CLIENT", "LIST"]])
                outcome.logs[Path(f"{host}.state")] = "\n".join(text for (text,) in replies)
    if cluster.store:
        cluster.store.close()
    outcome.writes = sum(writer.acknowledged for writer in application.writers)
    outcome.logs |= {Path(host.log.name): host.log.read_text(errors="replace") for host in cluster.hosts.values()}
    outcome.logs[Path("journal")] = str(cluster.journal)
    return outcome
