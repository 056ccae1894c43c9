"""Everything that a fault can act on."""

from dataclasses import dataclass, field
from pathlib import Path

from faults.audience import Audience
from faults.deployment import Deployment, Shard
from faults.history import History
from faults.host import Host
from faults.journal import Journal
from faults.membership import Membership
from faults.network import Network
from faults.operator_record import OperatorRecord
from faults.proxy import Proxy
from faults.restart_record import RestartRecord
from faults.writer import Writer


@dataclass(frozen=True)
class Flushed:
    """An acknowledged FLUSHALL in the first shard."""

    host: str
    moment: float
    has_reached_all_replicas: bool


@dataclass
class Stage:
    deployment: Deployment
    journal: Journal
    network: Network
    proxy: Proxy | None
    hosts: dict[str, Host]
    writers: list[Writer]
    mixed_program: Path
    # Of the shards whose history is recorded.
    histories: dict[Shard, History] = field(default_factory=dict)
    memberships: dict[Shard, Membership] = field(default_factory=dict)
    # Each FLUSHALL that was sent to a master, with or without a reply: the host and the moment.
    flushes: list[tuple[str, float]] = field(default_factory=list)
    flushed: Flushed | None = None
    audience: Audience = field(default_factory=Audience)
    removed_sentinel: str | None = None
    restart: RestartRecord = field(default_factory=RestartRecord)
    operator: OperatorRecord = field(default_factory=OperatorRecord)

    def present(self, hosts: list[str] | tuple[str, ...]) -> list[str]:
        """Returns those of the hosts that are not gone for good."""
        return [host for host in hosts if not self.hosts[host].is_gone]
