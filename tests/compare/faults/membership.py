"""Follows by INFO which hosts of a shard have its data, to tell when the faults have taken it from all of them."""

import time
from contextlib import closing, suppress
from dataclasses import dataclass

from faults.client import Client
from faults.host import Host
from faults.journal import Journal
from faults.writer import CONNECT_SECONDS, INTERVAL_SECONDS, REPLY_SECONDS
from harness.waiting import ServerFailure

# The values of `in_sync_status` with which a master acknowledges writes, and with which it serves at all.
WRITING = ("replicated", "alone")
SERVING = (*WRITING, "too-few")
# Not a value of `in_sync_status`: the host may have lost its data.
LOSS = "loss"


@dataclass(frozen=True)
class Report:
    moment: float
    host: str
    status: str
    # The node IDs of the in-sync replicas. Without synchronous replication, all hosts count.
    replicas: list[str] | None = None


class Membership:
    def __init__(self, hosts: list[Host], journal: Journal) -> None:
        self._hosts, self._journal = hosts, journal
        self._reports: list[Report] = []
        self._hosts_by_id: dict[str, str] = {}

    def watch(self, host: str) -> None:
        state = ""
        own_id = None
        while True:
            with suppress(OSError, ServerFailure), closing(Client(host, CONNECT_SECONDS)) as client:
                client.socket.settimeout(REPLY_SECONDS)
                node = client.ask("CLUSTER", "MYID")[0]
                self._hosts_by_id[node] = host
                while True:
                    report = self._ask(client, host)
                    # With a new ID, a host is a master without slots, and no part of the shard until it has joined.
                    if own_id is None or report.status == "member":
                        own_id = node
                    if node == own_id:
                        self._reports.append(report)
                    previous, state = state, " ".join([report.status, *self._replicas_of(report)])
                    if state != previous and report.replicas is not None:
                        self._journal.note(f"        {host} reports: {state}")
                    time.sleep(INTERVAL_SECONDS)
            time.sleep(INTERVAL_SECONDS)

    def _ask(self, client: Client, host: str) -> Report:
        moment = self._journal.now()
        info = dict(line.split(":", 1) for line in client.ask("INFO", "replication")[0].splitlines() if ":" in line)
        if info.get("replication_mode") == "sync":
            return Report(moment, host, info["in_sync_status"], [id for id in info["in_sync_set"].split(",") if id])
        if info["role"] == "master":
            return Report(moment, host, "replicated")
        return Report(moment, host, "member" if info["master_link_status"] == "up" else "outside")

    def _replicas_of(self, report: Report) -> list[str]:
        if report.replicas is None:
            return [host.name for host in self._hosts]
        return sorted(self._hosts_by_id.get(node, node) for node in report.replicas)

    def total_losses(self) -> list[float]:
        """Returns the moments of faults after which no member of the in-sync set was sure to have its data."""
        return self._replay()[0]

    def waits_in_vain(self) -> bool:
        """Whether no member is sure to have its data, and one will never return with its ID."""
        _, members, intact = self._replay()
        is_missed = any(host.name in members and (host.is_gone or host.has_lost_directory) for host in self._hosts)
        return is_missed and not members & intact

    def _replay(self) -> tuple[list[float], set[str], set[str]]:
        """Returns the total losses, the last members, and the hosts that have caught up since their last loss."""
        losses = [Report(moment, host.name, LOSS) for host in self._hosts for moment in host.possible_losses]
        members = {host.name for host in self._hosts}
        intact, total_losses = set(members), []
        # A master that has been replaced may not know it, so the one counts that has begun to serve last.
        serving: set[str] = set()
        master = None
        for report in sorted(self._reports + losses, key=lambda report: report.moment):
            if report.status not in SERVING:
                serving.discard(report.host)
            elif report.host not in serving:
                serving.add(report.host)
                master = report.host
            if report.host == master and report.status in WRITING:
                members = {report.host, *self._replicas_of(report)}
            if report.status in (*SERVING, "member"):
                intact.add(report.host)
            elif report.status == LOSS:
                intact.discard(report.host)
                if not members & intact:
                    total_losses.append(report.moment)
        return total_losses, members, intact
