"""What a trial observes while its whole deployment stops and starts. Moments are those of the journal."""

from dataclasses import dataclass, field


@dataclass
class RestartRecord:
    first_stop: float = 0
    # When each host was started, and when it first answered, if only with LOADING.
    started: dict[str, float] = field(default_factory=dict)
    answered: dict[str, float] = field(default_factory=dict)
    # When the last host had started, and slow loading had ended.
    end: float = 0
    # The replicas that became masters during the stops.
    promoted: list[str] = field(default_factory=list)
    # Whether the former masters were started alone, and did not all acknowledge writes.
    masters_stayed_down: bool = False
    # Whether a log has then told the operator which nodes to start.
    names_missing_nodes: bool = False
