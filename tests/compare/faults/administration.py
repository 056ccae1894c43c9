"""What an operator does: forms the deployment, adds nodes again, and checks that all is in order."""

from contextlib import closing, suppress
from functools import partial

from faults.client import Client, ask, fields
from faults.deployment import MASTER_NAME, SERVER_PORT, Deployment, Replication, Shard, address_of, port_of
from faults.stage import Stage
from faults.writer import list_of
from harness.waiting import ServerFailure, require, wait_until_passes

OLD_KEYS = 100
POLL_SECONDS = 0.25


def _node_id(host: str) -> str:
    return ask(host, "CLUSTER", "MYID")[0]


def _view(host: str) -> dict[str, list[str]]:
    """Returns the flags of each node that the host knows, by ID."""
    rows = [line.split() for line in ask(host, "CLUSTER", "NODES")[0].splitlines()]
    return {row[0]: row[2].split(",") for row in rows}


def _own_row(host: str) -> list[str]:
    """Returns the fields of CLUSTER NODES for the host itself. Its slots begin at index 8."""
    return next(line for line in ask(host, "CLUSTER", "NODES")[0].splitlines() if "myself" in line).split()


def _join_cluster(deployment: Deployment) -> None:
    hosts = deployment.servers
    for shard in deployment.shards:
        ask(shard.hosts[0], "CLUSTER", "ADDSLOTSRANGE", *shard.slots)
    for index, host in enumerate(hosts):
        ask(host, "CLUSTER", "SET-CONFIG-EPOCH", index + 1)
    for index, host in enumerate(hosts):
        for other in hosts[:index]:
            ask(host, "CLUSTER", "MEET", address_of(other), port_of(other))
    ids = set(map(_node_id, hosts))
    wait_until_passes(lambda: require(all(set(_view(host)) == ids for host in hosts), "the nodes do not meet"))
    for shard in deployment.shards:
        for replica in shard.hosts[1:]:
            ask(replica, "CLUSTER", "REPLICATE", _node_id(shard.hosts[0]))


def _write_old_keys(deployment: Deployment, shard: Shard) -> None:
    with closing(Client(shard.hosts[0])) as client:
        client.ask("MSET", *(word for number in range(OLD_KEYS) for word in (f"{shard.tag}old{number}", number)))
    wait_until_passes(lambda: require(all(ask(host, "DBSIZE") == [str(OLD_KEYS)] for host in shard.hosts), "no sync"))
    if deployment.persistence.has_snapshots:
        wait_until_passes(lambda: ask(shard.hosts[0], "SAVE"))


def _start_in_order(stage: Stage) -> None:
    deployment = stage.deployment
    for shard in deployment.shards:
        for host in shard.hosts:
            stage.hosts[host].start()
            # A replica whose master is not there yet would wait for a second.
            if host == shard.hosts[0] and not deployment.is_cluster:
                wait_until_passes(partial(ask, host, "PING"))
    wait_until_passes(lambda: [ask(host, "PING") for host in deployment.servers])
    if deployment.is_cluster:
        _join_cluster(deployment)
    wait_until_passes(lambda: [master_of(stage, shard) for shard in deployment.shards])
    for host in deployment.sentinels:
        stage.hosts[host].start()
    known = f"slaves={deployment.replicas},sentinels={len(deployment.sentinels)}"
    wait_until_passes(
        lambda: require(
            all(known in ask(host, "INFO")[0] for host in deployment.sentinels), "the Sentinels do not meet"
        )
    )


def form(stage: Stage) -> None:
    """Starts all hosts, and gives each shard old keys, which its master has replicated and saved."""
    deployment = stage.deployment
    if deployment.is_group:
        for host in deployment.hosts:
            stage.hosts[host].start()
    else:
        _start_in_order(stage)
    wait_until_passes(lambda: check(stage))
    for shard in deployment.shards[1:] if deployment.is_unused else deployment.shards:
        _write_old_keys(deployment, shard)


def add_new_nodes(stage: Stage) -> None:
    """Takes the next step to make each node that has lost nodes.conf a replica in its shard."""
    for shard in stage.deployment.shards:
        owners: list[str] = []
        new_nodes: list[str] = []
        for host in stage.present(shard.hosts):
            own_row = _own_row(host)
            if "master" in own_row[2]:
                (owners if own_row[8:] else new_nodes).append(host)
        for host in new_nodes:
            if owners and stage.hosts[host].has_lost_directory:
                if _node_id(owners[0]) in _view(host):
                    stage.journal.note(f"{host} is added as a replica of {owners[0]}")
                    ask(host, "CLUSTER", "REPLICATE", _node_id(owners[0]))
                else:
                    for other in stage.present(stage.deployment.servers):
                        ask(host, "CLUSTER", "MEET", address_of(other), port_of(other))


def forget_old_nodes(stage: Stage) -> None:
    """Removes the IDs that no host has anymore. Requires: none of them has slots."""
    ids = set(map(_node_id, stage.deployment.servers))
    for host in stage.deployment.servers:
        for node in set(_view(host)) - ids:
            stage.journal.note(f"{host} is told to forget {node}")
            ask(host, "CLUSTER", "FORGET", node)


def accept_loss(stage: Stage, shard: Shard) -> None:
    """Takes the next step to make a synchronous shard serve that waits for a node which will never return."""
    hosts = [host for host in stage.present(shard.hosts) if not stage.hosts[host].has_lost_directory]
    if owners := [host for host in hosts if _own_row(host)[8:]]:
        for node in set(_view(owners[0])) - set(map(_node_id, stage.present(stage.deployment.servers))):
            stage.journal.note(f"{owners[0]} is told to forget {node}")
            ask(owners[0], "CLUSTER", "FORGET", node)
    else:
        heir = max(hosts, key=offset_of)
        stage.journal.note(f"{heir} is told to take over by force")
        with suppress(ServerFailure):
            ask(heir, "CLUSTER", "FAILOVER", "FORCE")


def master_of(stage: Stage, shard: Shard) -> str:
    """Returns the only master of the shard, if all other hosts follow it."""
    infos = {host: fields(host, "INFO", "replication") for host in stage.present(shard.hosts)}
    masters = [host for host, info in infos.items() if info["role"] == "master"]
    require(len(masters) == 1, f"shard {shard.name} has {len(masters)} masters")
    for host, info in infos.items():
        if host != masters[0]:
            follows = info["master_link_status"] == "up" and info["master_replid"] == infos[masters[0]]["master_replid"]
            require(follows, f"{host} does not follow {masters[0]}")
    if stage.deployment.replication is Replication.SYNC:
        status, count = infos[masters[0]]["in_sync_status"], int(infos[masters[0]]["in_sync_replicas"])
        statuses = sorted(info["in_sync_status"] for info in infos.values())
        is_complete = statuses == (["member"] * count + ["replicated"] if count else ["alone"])
        require(is_complete, f"{masters[0]} is {status} with {count} in-sync replicas, and its shard has {statuses}")
    return masters[0]


def check(stage: Stage) -> dict[Shard, str]:
    """Returns the master of each shard, or raises `ServerFailure` with something that is not in order."""
    deployment = stage.deployment
    masters = {shard: master_of(stage, shard) for shard in deployment.shards}
    if deployment.is_cluster:
        hosts = stage.present(deployment.servers)
        roles = {_node_id(host): "master" if host in masters.values() else "slave" for host in hosts}
        for host in hosts:
            require(fields(host, "CLUSTER", "INFO")["cluster_state"] == "ok", f"the cluster is down for {host}")
            view = _view(host)
            for node, role in roles.items():
                flags = set(view.get(node, [])) - {"myself"}
                require(flags == {role}, f"{host} has the flags {sorted(flags)} for the {role} {node[:8]}")
    for host in deployment.group_voters or stage.present(deployment.sentinels):
        words = ask(host, "SENTINEL", "MASTER", MASTER_NAME)
        address, state = (words[words.index(name) + 1] for name in ("ip", "flags"))
        is_right = (address, state) == (address_of(masters[deployment.shards[0]]), "master")
        require(is_right, f"{host} names the master {address} with the flags {state}")
    return masters


def check_known_replicas(stage: Stage, master: str) -> None:
    """Raises `ServerFailure` unless each Sentinel knows each replica."""
    for sentinel in stage.deployment.sentinels:
        known = ask(sentinel, "SENTINEL", "REPLICAS", MASTER_NAME)
        for host in stage.deployment.servers:
            require(host == master or f"{address_of(host)}:{SERVER_PORT}" in known, f"{sentinel} does not know {host}")


def know_removed(stage: Stage) -> int:
    """Returns how many Sentinels know the one that was removed."""
    if not stage.removed_sentinel:
        return 0
    views = [ask(host, "SENTINEL", "SENTINELS", MASTER_NAME) for host in stage.present(stage.deployment.sentinels)]
    return sum(address_of(stage.removed_sentinel) in view for view in views)


def protection_of(host: str) -> str | None:
    return fields(host, "INFO", "replication").get("failover_protection")


def is_protected(host: str) -> bool:
    """Whether the host is a master that promises to lose no acknowledged write in a single failure."""
    return protection_of(host) == "full"


def offset_of(host: str) -> int:
    return int(fields(host, "INFO", "replication")["master_repl_offset"])


def read_data(deployment: Deployment, shard: Shard, host: str) -> tuple[int, list[str]]:
    """Returns the number of old keys, and the values of the writers."""
    try:
        with closing(Client(host)) as client:
            if deployment.is_cluster:
                client.ask("READONLY")
            old_keys = len(client.ask("KEYS", f"{shard.tag}old*"))
            return old_keys, [value.rstrip() for value in client.ask("LRANGE", list_of(shard), 0, -1)]
    except OSError as error:
        raise ServerFailure(f"{host} cannot be read: {error}") from error
