"""Runs one schedule on one set of programs. Requires: the namespaces of `sandbox.py`."""

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from faults import administration
from faults.administration import POLL_SECONDS
from faults.changing_writer import ChangingWriter
from faults.deployment import Replication, Shard, machine_of
from faults.disk import Disk
from faults.full_restart import FullRestart
from faults.history import History, Operation
from faults.host import Host
from faults.journal import Journal
from faults.membership import Membership
from faults.network import Network
from faults.outcome import Outcome, ShardOutcome
from faults.proxy import Proxy
from faults.registers import RegisterClients
from faults.sandbox import NoStart, Order
from faults.schedule import Fault, Schedule
from faults.stage import Stage
from faults.writer import Write, Writer
from harness.waiting import ServerFailure, require, wait_until_passes

# Before the first fault, so that all hosts know the state of the others.
WARM_UP_SECONDS = 3
# A deployment has recovered if it is in order for this time.
STABLE_SECONDS = 1.5
# The time for that is this, plus some timeouts.
RECOVERY_SECONDS = 20
RECOVERY_TIMEOUTS = 4
REPLICATION_SECONDS = 5
# A synchronous shard that has lost all its members gets the help of an operator after this time, and after each step.
OPERATOR_SECONDS = 6


def in_thread(action: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=action, daemon=True)
    thread.start()
    return thread


def build_stage(order: Order) -> Stage:
    deployment, journal, network = order.schedule.deployment, Journal(), Network()
    folder = Path("/run/hosts")
    folder.mkdir()
    library = folder / "disk.so"
    library.write_bytes(order.disk_library)
    hosts, names = {}, [*deployment.hosts, *deployment.clones]
    for machine in dict.fromkeys(map(machine_of, names)):
        network.plug(machine)
    for name in names:
        program = order.mixed_program if name in deployment.mixed_hosts else order.program
        disk = Disk(folder / name, library, deployment.disk_bytes, deployment.records_syncs)
        hosts[name] = Host(name, program.path, deployment, disk, folder / f"{name}.log", journal)
    proxy = None
    if deployment.proxy:
        network.deliver_to_router(hosts)
        proxy = Proxy(deployment.proxy, deployment.hosts)
    writers: list[Writer] = []
    for shard in deployment.shards:
        kind = ChangingWriter if FullRestart.of(order.schedule) and shard == deployment.shards[0] else Writer
        writers += [kind(host, shard, deployment.replication, journal) for host in shard.hosts]
    for writer in writers:
        if deployment.is_unused and writer.shard == deployment.shards[0]:
            writer.may_write.clear()
    return Stage(deployment, journal, network, proxy, hosts, writers, order.mixed_program.path)


def _record_history(stage: Stage, shard: Shard) -> None:
    history = stage.histories[shard] = History()
    membership = stage.memberships[shard] = Membership([stage.hosts[host] for host in shard.hosts], stage.journal)
    for writer in stage.writers:
        if writer.shard == shard:
            in_thread(partial(membership.watch, writer.host))
            for client in RegisterClients(writer, stage.deployment.replication, history, stage.journal).all():
                in_thread(client)


def _operate(stage: Stage) -> None:
    """Helps only where the manual asks for it: no member is intact, and one of them will never return."""
    while True:
        time.sleep(OPERATOR_SECONDS)
        for shard, membership in stage.memberships.items():
            if membership.waits_in_vain():
                with suppress(ServerFailure):
                    administration.accept_loss(stage, shard)


def _operations(stage: Stage, shard: Shard) -> list[Operation]:
    if shard not in stage.histories:
        return []
    history = stage.histories[shard]
    if shard == stage.deployment.shards[0]:
        for host, sent in stage.flushes:
            flushed = stage.flushed
            needs_replicas = stage.deployment.replication is Replication.WAIT
            if flushed and flushed.host == host and (flushed.has_reached_all_replicas or not needs_replicas):
                history.add_flush(host, sent, flushed.moment)
            else:
                history.add_flush(host, sent, None)
    return history.operations()


def _perform(stage: Stage, moment: float, fault: Fault) -> None:
    stage.journal.sleep_until(moment)
    stage.journal.note(f"BEGIN {fault}")
    fault.perform(stage)
    stage.journal.note(f"END {fault}")


def stays_in_order(stage: Stage) -> dict[Shard, str]:
    """Returns the masters, if they stay the same and acknowledge writes that reach their replicas."""
    if stage.deployment.is_cluster and any(host.has_lost_directory for host in stage.hosts.values()):
        administration.add_new_nodes(stage)
    masters, begin = administration.check(stage), stage.journal.now()
    if stage.restart.started:
        administration.check_known_replicas(stage, masters[stage.deployment.shards[0]])
    offsets = {shard: administration.offset_of(master) for shard, master in masters.items()}
    time.sleep(STABLE_SECONDS)
    require(administration.check(stage) == masters, "the masters change")
    for writer in stage.writers:
        if writer.host in masters.values():
            waits_in_vain = stage.deployment.replication is Replication.WAIT and stage.present(writer.shard.hosts) == [
                writer.host
            ]
            has_written = writer.writes and writer.writes[-1].sent > begin
            require(has_written or waits_in_vain, f"{writer.host} acknowledges no writes")
        elif not stage.hosts[writer.host].is_gone:
            require(administration.offset_of(writer.host) > offsets[writer.shard], f"{writer.host} gets no writes")
    return masters


def _final_data(stage: Stage, shard: Shard, master: str) -> list[tuple[int, list[str]]]:
    hosts = sorted(stage.present(shard.hosts), key=lambda host: host != master)
    end = time.monotonic() + REPLICATION_SECONDS
    while True:
        data = [administration.read_data(stage.deployment, shard, host) for host in hosts]
        if data.count(data[0]) == len(data) or time.monotonic() > end:
            for host, (old_keys, values) in zip(hosts, data, strict=True):
                stage.journal.note(f"{host} has {old_keys} old keys and {len(values)} writes")
            return data
        time.sleep(POLL_SECONDS)


def logs_of(stage: Stage) -> dict[str, str]:
    logs = {host.log.name: host.log.read_text(errors="replace") for host in stage.hosts.values() if host.log.exists()}
    return logs | {"journal": str(stage.journal)}


def count_crashes(stage: Stage, logs: dict[str, str]) -> int:
    return sum(host.crashes for host in stage.hosts.values()) + sum("panicked at" in log for log in logs.values())


def _settle(stage: Stage, schedule: Schedule) -> Outcome:
    data: dict[Shard, list[tuple[int, list[str]]]] = {}
    undone: list[Write] = []
    disorder, end = None, 0.0

    def finish() -> None:
        nonlocal data, undone, end
        for writer in stage.writers:
            writer.may_write.set()
        masters = stays_in_order(stage)
        for writer in stage.writers:
            writer.may_write.clear()
        end = stage.journal.now()
        time.sleep(POLL_SECONDS)
        changing = [writer for writer in stage.writers if isinstance(writer, ChangingWriter)]
        undone = [change for writer in changing for change in writer.undone_changes(masters[writer.shard])]
        data = {shard: _final_data(stage, shard, master) for shard, master in masters.items()}

    if stage.deployment.replication is Replication.SYNC:
        in_thread(partial(_operate, stage))
    try:
        wait_until_passes(finish, RECOVERY_SECONDS + RECOVERY_TIMEOUTS * stage.deployment.timeout_seconds)
    except ServerFailure as failure:
        disorder, end = str(failure), stage.journal.now()
        stage.journal.note(f"no recovery: {disorder}")
    for _, fault in schedule.faults:
        fault.observe(stage)

    def outcome_of(shard: Shard) -> ShardOutcome:
        writes = [write for writer in stage.writers if writer.shard == shard for write in writer.writes]
        writes.sort(key=lambda write: write.acknowledged)
        losses = {host: stage.hosts[host].data_losses for host in shard.hosts}
        flush = (bool(stage.flushes), stage.flushed) if shard == stage.deployment.shards[0] else (False, None)
        total_losses = stage.memberships[shard].total_losses() if shard in stage.memberships else []
        for moment in total_losses:
            stage.journal.note(f"since {moment:.2f}, no member of shard {shard.name} was sure to have its data")
        return ShardOutcome(writes, end, data.get(shard, []), losses, *flush, _operations(stage, shard), total_losses)

    shards = {shard.name: outcome_of(shard) for shard in stage.deployment.shards}
    logs = logs_of(stage)
    crashes = count_crashes(stage, logs)
    messages = stage.audience.repeated(), stage.audience.missed()
    returned_sentinels = 0 if disorder else administration.know_removed(stage)
    return Outcome(
        shards, disorder, crashes, logs, *messages, returned_sentinels, stage.restart, undone, stage.operator
    )


def run(order: Order) -> Outcome | NoStart:
    stage = build_stage(order)
    try:
        administration.form(stage)
    except (OSError, ServerFailure) as failure:
        return NoStart(str(failure), logs_of(stage))
    stage.journal.begin_schedule_in(WARM_UP_SECONDS)
    for action in [*(writer.run for writer in stage.writers), *(host.supervise for host in stage.hosts.values())]:
        in_thread(action)
    for name in stage.deployment.shards[0].hosts if stage.deployment.has_audience else ():
        in_thread(partial(stage.audience.publish, name))
        in_thread(partial(stage.audience.subscribe, name))
    for shard in order.schedule.disturbed_shards if order.records_history else []:
        _record_history(stage, shard)
    try:
        for _, fault in order.schedule.faults:
            fault.prepare(stage)
    except (OSError, ServerFailure) as failure:
        return NoStart(str(failure), logs_of(stage))
    for thread in [in_thread(partial(_perform, stage, *timed)) for timed in order.schedule.faults]:
        thread.join()
    return _settle(stage, order.schedule)
