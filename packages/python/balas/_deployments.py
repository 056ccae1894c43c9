"""The kinds of deployment. Each method is one request to `balas cluster control`."""

import json
import math
import warnings
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any, Literal, TypeVar, cast

from ._control import BalasError, Control

Settings = Mapping[str, str | int | Path | Sequence[str]]
File = str | Path
Data = File | Sequence[File]
SlotOrKey = int | str | bytes
State = Literal["running", "paused", "stopped"]
Self = TypeVar("Self", bound="Deployment")


def _directives(settings: Settings) -> Iterator[str]:
    for name, given in settings.items():
        for value in given if isinstance(given, list | tuple) else [given]:
            if isinstance(value, bool):
                yield f"{name}={'yes' if value else 'no'}"
            elif isinstance(value, Path):
                # Each node runs in its own directory, and the path can contain spaces.
                yield f"{name}={json.dumps(str(value.absolute()), ensure_ascii=False)}"
            else:
                yield f"{name}={value}"


def _unix_seconds(time: datetime | float | None) -> float | None:
    """A naive datetime is in UTC, as in freezegun and time-machine."""
    if isinstance(time, datetime):
        return time.replace(tzinfo=time.tzinfo or timezone.utc).timestamp()
    return time


@dataclass(frozen=True)
class Node:
    """A server, a Sentinel or a member's voter. Its address never changes, but its role can."""

    host: str
    port: int
    url: str = field(repr=False)
    _control: Control = field(repr=False)

    def state(self) -> State:
        """Returns the state of the process."""
        return cast(State, self._control.request("process", port=self.port)["state"])

    def pid(self) -> int | None:
        """Returns the ID of the process, unless the node is stopped."""
        return cast(int | None, self._control.request("process", port=self.port)["pid"])

    def kill(self) -> None:
        """Sends SIGKILL, and returns when the process has ended. `wait_ready` waits for the failover."""
        self._control.change("kill", port=self.port)

    def pause(self) -> None:
        """Freezes the process with SIGSTOP. Its connections stay open, and get no reply."""
        self._control.change("pause", port=self.port)

    def resume(self) -> None:
        """Lets a paused node continue. If all nodes run then, waits until they are ready."""
        self._control.change("resume", port=self.port)

    def restart(self) -> None:
        """Starts the node again with its data. If all nodes run then, waits until they are ready."""
        self._control.change("restart", port=self.port)

    def isolate(self) -> None:
        """Partitions the node from the other nodes and Sentinels. Clients still reach it.

        A master's writes then hang and fail. With `replication-mode async`, they succeed and are lost.
        """
        self._control.change("isolate", port=self.port)

    def pause_replication(self) -> None:
        """Makes this replica lag. It stays connected, and serves stale reads. The next write may wait 0.7 s."""
        self._control.change("pause_replication", port=self.port)

    def heal(self) -> None:
        """Ends `isolate` and `pause_replication`. If all nodes are reachable then, waits until they have caught up."""
        self._control.change("heal", port=self.port)


class Deployment:
    """Nodes on free ports, with their files in a temporary directory. `stop`, or the end of `with`, removes them."""

    def __init__(
        self, settings: Settings | None, password: str | None, data: Data | None = None, **options: float | File | None
    ) -> None:
        arguments = [f"--set={directive}" for directive in _directives(settings or {})]
        arguments += [f"--data={path}" for path in ([data] if isinstance(data, str | Path) else data or [])]
        for name, value in {"pass": password or None, **options}.items():
            if value is not False and value is not None:
                arguments.append(f"--{name.replace('_', '-')}" + ("" if value is True else f"={value}"))
        self._control = Control(arguments)
        self._describe(self._control.description)
        self._enter_at(self.nodes[0].port)
        self._control.on_entry = self._enter_at
        for note in self._control.description.get("notes", []):
            warnings.warn(note, stacklevel=3)

    def _describe(self, facts: Mapping[str, Any]) -> None:
        self.nodes = self._nodes_in(facts["nodes"])
        """The servers. The first one begins as a master."""
        self.password: str | None = facts["password"]
        self.ca_file: str | None = facts["ca_file"]
        self.directory = Path(facts["directory"])

    def _enter_at(self, port: int) -> None:
        node = self._node(port)
        self.host, self.port, self.url = node.host, node.port, node.url
        """The address of a running master. It follows the methods of the nodes, `failover` and `wait_ready`."""

    def masters(self) -> list[Node]:
        """Returns the running masters, except isolated ones."""
        return [self._node(node["port"]) for node in self._control.request("roles") if node["master"] is None]

    def replicas(self, of: Node | None = None) -> list[Node]:
        """Returns the running replicas of one master, or of all, except isolated ones."""
        replicas = (node for node in self._control.request("roles") if node["master"] is not None)
        return [self._node(node["port"]) for node in replicas if of is None or node["master"] == of.port]

    def wait_ready(self, timeout: float = 60) -> None:
        """Waits until the running nodes serve all keys and agree about their roles. The timeout is in seconds."""
        self._control.change("wait_ready", timeout_ms=round(timeout * 1000))

    def heal(self) -> None:
        """Heals all nodes. If all nodes run, waits until they are ready and have caught up."""
        self._control.change("heal")

    def advance_time(self, seconds: float | timedelta) -> None:
        """Advances the clock of TTLs, TIME and streams on all servers. Returns when the expired keys are gone."""
        if isinstance(seconds, timedelta):
            seconds = seconds.total_seconds()
        if not math.isfinite(seconds):
            raise BalasError(f"the time must be a finite number of seconds, not {seconds}")
        self._control.request("advance_time", ms=float(seconds) * 1000)

    def reset(self, *, data_only: bool = False) -> None:
        """Brings all nodes back to the state of their start, at the same addresses.

        With `data_only`, only resets the keys. Blocked clients, subscribers and the clock are not affected.
        """
        if data_only:
            self._control.change("reset", data_only=True)
            return
        self._control.request("reset")
        self._enter_at(self.nodes[0].port)

    def logs(self) -> str:
        """Returns what the nodes have logged since the last reset."""
        return str(self._control.request("logs"))

    def stop(self) -> None:
        """Removes the nodes and their files."""
        self._control.stop()

    def __enter__(self: Self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"<balas.{type(self).__name__} at {self.host}:{self.port}>"

    def _nodes_in(self, described: list[Any]) -> tuple[Node, ...]:
        return tuple(Node(node["host"], node["port"], node["url"], self._control) for node in described)

    def _node(self, port: int) -> Node:
        return next(node for node in self.nodes if node.port == port)


class Server(Deployment):
    """One server. `settings` are directives of redis.conf."""

    def __init__(
        self,
        *,
        settings: Settings | None = None,
        password: str | None = None,
        tls: bool = False,
        port: int | None = None,
        config: File | None = None,
        data: Data | None = None,
        start_time: datetime | float | None = None,
    ) -> None:
        super().__init__(
            settings,
            password,
            data,
            tls=tls,
            port=port,
            config=config,
            start_time=_unix_seconds(start_time),
            standalone=True,
        )
        self.node = self.nodes[0]


class Cluster(Deployment):
    """`shards` masters with `replicas` each, or `nodes` in all. Missing numbers follow from the given ones."""

    def __init__(
        self,
        *,
        shards: int | None = None,
        replicas: int | None = None,
        nodes: int | None = None,
        sync: bool = False,
        settings: Settings | None = None,
        password: str | None = None,
        tls: bool = False,
        port: int | None = None,
        config: File | None = None,
        data: Data | None = None,
        start_time: datetime | float | None = None,
    ) -> None:
        super().__init__(
            settings,
            password,
            data,
            tls=tls,
            port=port,
            config=config,
            start_time=_unix_seconds(start_time),
            shards=shards,
            nodes=nodes,
            replicas=replicas,
            sync=sync,
        )

    def master_of(self, slot: SlotOrKey) -> Node:
        """Returns the running master of a slot or of a key."""
        return self._node(self._control.request("master_of", slot=slot))

    def failover(self, node: Node) -> Node:
        """Replaces this master, or promotes this replica. Returns the new master when all nodes know it."""
        return self._node(self._control.change("failover", port=node.port))

    def move_slot(self, slot: SlotOrKey, to: Node | None = None) -> Node:
        """Moves a slot, or that of a key, to `to` or any other master. Returns that master when all nodes know it."""
        return self._node(self._control.request("move_slot", slot=slot, port=to.port if to else None))


class _Monitored(Deployment):
    """A master with replicas, which clients find through `sentinels` and `master_name`."""

    def _describe(self, facts: Mapping[str, Any]) -> None:
        super()._describe(facts)
        self.sentinels = self._nodes_in(facts["sentinels"])
        self.master_name: str = facts["master_name"]

    def master(self) -> Node:
        """Returns the running master."""
        return self._node(self._control.request("master_of", slot=0))

    def failover(self) -> Node:
        """Lets the Sentinels replace the master. Returns the new one when all nodes know it."""
        return self._node(self._control.change("failover"))


class SentinelGroup(_Monitored):
    """A master with replicas and Sentinels. Settings that begin with "sentinel " go to the Sentinels."""

    def __init__(
        self,
        *,
        replicas: int = 2,
        sentinels: int = 3,
        sentinel_port: int | None = None,
        settings: Settings | None = None,
        password: str | None = None,
        tls: bool = False,
        port: int | None = None,
        config: File | None = None,
        data: Data | None = None,
        start_time: datetime | float | None = None,
    ) -> None:
        super().__init__(
            settings,
            password,
            data,
            tls=tls,
            port=port,
            config=config,
            start_time=_unix_seconds(start_time),
            replicas=replicas,
            sentinels=sentinels,
            sentinel_port=sentinel_port,
        )


class Group(_Monitored):
    """Three members, or five with `replicas=4`. `sentinels` are their voters, which share their faults."""

    def __init__(
        self,
        *,
        replicas: int = 2,
        settings: Settings | None = None,
        password: str | None = None,
        tls: bool = False,
        port: int | None = None,
        config: File | None = None,
        data: Data | None = None,
        start_time: datetime | float | None = None,
    ) -> None:
        super().__init__(
            settings,
            password,
            data,
            tls=tls,
            port=port,
            config=config,
            start_time=_unix_seconds(start_time),
            replicas=replicas,
            group=True,
        )
