"""What must be true after each step. Each function raises `ServerFailure` otherwise."""

import itertools
from collections.abc import Callable, Iterator

from harness.connection import Command
from harness.waiting import require
from life.clients import BALLAST_PREFIX, Application
from life.cluster import Cluster, View, eventually
from life.history import INDEX, KEYS, LIBRARY, Access, History, Key, Value, value_of
from life.scenario import Feature
from life.settings import APPLICATION, NODES, RIGHTS
from migrate.checks import summarise
from migrate.data import slot_of


def ask_owners(cluster: Cluster, view: View, command: Callable[[Key], Command]) -> Iterator[tuple[Key, str, Value]]:
    """Sends a command for each key, and yields the host and its reply."""
    for master, database in itertools.product(view.masters, cluster.settings.databases):
        if keys := [key for key in cluster.keys if key.database == database and master.owns(key.slot)]:
            replies = cluster.ask_all(master.host, list(map(command, keys)), APPLICATION, database)
            yield from ((key, master.host, value_of(reply)) for key, reply in zip(keys, replies, strict=True))


def serves(cluster: Cluster, without: tuple[str, ...] = ()) -> View:
    """Each master accepts a write, or a read if the missing node is one that `min-sync-replicas` needs."""
    view = cluster.agreed_view(without)
    for master in view.masters:
        name = next(name for name in map("app:probe{}".format, itertools.count()) if master.owns(slot_of(name)))
        may_refuse = without and cluster.settings.scenario.min_sync_replicas
        cluster.ask_all(master.host, [["GET" if may_refuse else "INCR", name]], APPLICATION)
    return view


def is_whole(cluster: Cluster, shards: int) -> View:
    view = serves(cluster)
    hosts = [node.host for node in view]
    require(hosts == sorted(cluster.members), f"the cluster has {hosts} instead of {sorted(cluster.members)}")
    require(len(view.masters) == shards, f"the cluster has {len(view.masters)} shards instead of {shards}")
    for master in view.masters:
        require(view.replicas_of(master), f"{master.host} has no replica")
        if cluster.settings.has(Feature.SYNC):
            require(cluster.info(master.host)["in_sync_status"] == "replicated", f"{master.host} is not synchronous")
    for sentinel in cluster.settings.sentinels:
        cluster.ask(sentinel, "SENTINEL", "CKQUORUM", NODES[0])
    return view


def clients_are_served(application: Application) -> None:
    sent = application.sender.number

    def all_receive() -> None:
        for receiver in application.receivers:
            require(receiver.newest > sent, f"{receiver} gets nothing")

    eventually(all_receive)
    errors = [error for actor in application.actors for error in actor.errors]
    require(not errors, f"errors of clients: {summarise(errors)}")


def nothing_is_lost(cluster: Cluster) -> dict[Key, Value]:
    """Returns the values, with which a new history begins. Requires: the application is paused."""
    history = cluster.history
    history.evicted |= cluster.evictions.finish()
    replies = eventually(lambda: list(ask_owners(cluster, cluster.agreed_view(), Key.read)))
    now = cluster.journal.now()
    for key, host, value in replies:
        history.accesses[key].append(Access(False, value, host, now, now))
    wrong = history.wrong_reads()
    require(not wrong, f"lost or wrong values: {summarise(wrong)}")
    cluster.history = History({key: {value} for key, _, value in replies})
    return {key: value for key, _, value in replies}


def _digests(cluster: Cluster, host: str, database: int) -> dict[str, str]:
    """Leaves the values of the ballast out, which would take most of the CPU time of a life."""
    (names,) = cluster.ask_all(host, [["KEYS", "*"]], database=database)
    small = [name for name in names if not name.startswith(BALLAST_PREFIX)]
    (digests,) = cluster.ask_all(host, [["DEBUG", "DIGEST-VALUE", *small]], database=database)
    return dict.fromkeys(names, "") | dict(zip(small, digests, strict=True))


def replicas_are_equal(cluster: Cluster) -> None:
    view = cluster.agreed_view()
    for master, database in itertools.product(view.masters, cluster.settings.databases):
        digests = _digests(cluster, master.host, database)
        strays = [name for name in digests if not master.owns(slot_of(name))]
        require(not strays, f"{master.host} has keys of other shards: {summarise(strays)}")
        for replica in view.replicas_of(master):
            names = sorted({name for name, _ in _digests(cluster, replica.host, database).items() ^ digests.items()})
            require(not names, f"{replica.host} differs from its master {master.host} in keys: {summarise(names)}")


def definitions_are_there(cluster: Cluster, values: dict[Key, Value]) -> None:
    has = cluster.settings.has
    documents = {key.name: value for key, value in values.items() if key.kind == "json" and not key.database and value}
    search: Command = ["FT.SEARCH", INDEX, "@n:[0 +inf]", "RETURN", 1, "n", "LIMIT", 0, KEYS]
    users = {"default", *(RIGHTS if has(Feature.USERS) else ())}
    users |= {command[-1] for command in cluster.changed if "GETUSER" in command}
    for host in cluster.members:
        require(set(cluster.ask(host, "ACL", "USERS")) == users, f"{host} has other users")
        for command, expected in cluster.changed.items():
            require(" ".join(expected) in " ".join(cluster.ask(host, *command)), f"{host} lacks a change: {command}")
        if has(Feature.FUNCTIONS):
            require(LIBRARY in cluster.ask(host, "FUNCTION", "LIST", "WITHCODE"), f"{host} lacks the functions")
        if has(Feature.INDEX):
            ((count, *words),) = cluster.ask_all(host, [search], APPLICATION)
            wrong = set(zip(words[::3], words[2::3], strict=False)) ^ documents.items()
            is_right = int(count) == len(documents) and not wrong
            require(is_right, f"{host} finds {count} of {len(documents)} documents, and errs in {sorted(wrong)[:3]}")
