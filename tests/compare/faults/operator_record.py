"""What a trial observes while an operator changes or copies data directories."""

from dataclasses import dataclass, field


@dataclass
class OperatorRecord:
    # The hosts whose configuration made them masters when they started with a dump or a snapshot.
    restored_masters: list[str] = field(default_factory=list)
    # The hosts that have the restored data in memory at the end.
    holders: list[str] = field(default_factory=list)
    # The hosts that have set the restored files aside, and have logged how to bring them back.
    keepers: list[str] = field(default_factory=list)
    # The seconds for which each write to a restarted host or a clone has waited for a reply.
    waits: list[float] = field(default_factory=list)
    # The hosts that have sent clients to a clone.
    misled: set[str] = field(default_factory=set)
