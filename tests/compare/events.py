"""The background events of a scenario. A new kind is a class, and a line in `EVENTS`."""

import signal
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from random import Random

from clients import publisher
from commands import Commands
from data import HASH, STRING, Data, Expiry, Layout, encoded_creation
from harness.connection import HOST, Command, Connection, pipelines
from harness.server import reserve_port
from interruptions import BrokenLink, Restart
from scenario import Part, Scenario
from snapshots import Backup, FullSync, Rewrite, Save
from stage import Action, Stage


@dataclass(frozen=True)
class ExpiryWave(Part):
    """The wave has keys of its own. Each of its hashes has one more field, which stays."""

    is_background_work = True
    sets_begin = True
    # A time in milliseconds, which is replaced in the encoded commands.
    PLACEHOLDER = b"4000000000000"

    layout: Layout
    is_of_fields: bool
    is_read: bool

    @classmethod
    def draw(cls, rng: Random) -> Part:
        if rng.random() < 0.3:
            return cls(rng.choice([Layout(10_000, 1, 16), Layout(1000, 1, 2000)]), False, rng.random() < 0.5)
        layouts = [Layout(1, 20_000, 12), Layout(20, 1000, 12), Layout(3000, 3, 12)]
        return cls(rng.choice(layouts), True, rng.random() < 0.5)

    def __str__(self) -> str:
        if not self.is_of_fields:
            what = f"further keys of {self.layout.element_bytes} bytes"
        elif self.layout.has_few_keys:
            what = "the fields of a further large hash"
        else:
            what = f"the fields of further hashes, {self.layout.elements_per_key} in each,"
        return f"{what} expire at once{', while a client reads them' if self.is_read else ''}"

    def adds_expiring_fields(self) -> bool:
        return self.is_of_fields

    def fits(self, scenario: Scenario) -> bool:
        # The wave has ended when nothing has an expiry.
        if scenario.has(Commands):
            return False
        return scenario.data.expiry is Expiry.NONE and not (self.is_of_fields and scenario.has(Backup))

    def expirations(self, wave: Data) -> Iterator[Command]:
        fields = [b"f%d" % number for number in range(wave.layout.elements_per_key)]
        for key in map(wave.key, range(wave.layout.keys)):
            if not self.is_of_fields:
                yield ["PEXPIREAT", key, self.PLACEHOLDER]
                continue
            yield ["HSET", key, "stays", 1]
            for first in range(0, len(fields), 100):
                some = fields[first : first + 100]
                yield ["HPEXPIREAT", key, self.PLACEHOLDER, "FIELDS", len(some), *some]

    def load(self, stage: Stage, wave: Data) -> None:
        """Creates the wave, and lets the run begin at its deadline. Starts again if that comes too early."""
        expirations = list(pipelines(self.expirations(wave), 100))
        with closing(stage.server.connect()) as loader:
            spare_seconds = 0.3
            while stage.begin < time.monotonic() + 0.2:
                start = time.monotonic()
                for encoded in encoded_creation(wave):
                    loader.require(encoded)
                lead_seconds = 1.5 * (time.monotonic() - start) + spare_seconds
                stage.begin = time.monotonic() + lead_seconds
                deadline = b"%d" % (1000 * (time.time() + lead_seconds))
                for encoded in expirations:
                    loader.require(encoded.replace(self.PLACEHOLDER, deadline))
                spare_seconds *= 3

    def prepare(self, stage: Stage) -> Action:
        wave = Data(HASH if self.is_of_fields else STRING, self.layout, key_prefix=b"wave:").times(stage.size)
        admin = stage.connect()
        if self.is_read:
            stage.add_probe(list(wave.at_random(wave.type.read, 1000, stage.rng)))
        self.load(stage, wave)

        def has_ended() -> bool:
            info = admin.info("keyspace")
            return all(info.get(field, "0") == "0" for field in ("expires", "subexpiry", "keys_with_volatile_items"))

        return lambda: stage.wait_until("all has expired", has_ended)


class Deletion(Part):
    """Leaves gaps in all pages. The action ends when the server has had time to return them."""

    KEPT_ONE_IN = 20
    # A server notices fragmentation within this time.
    QUIET_SECONDS = 1.3

    def __str__(self) -> str:
        return f"all but one in {self.KEPT_ONE_IN} elements are deleted, with activedefrag"

    def removals(self, data: Data) -> Iterator[Command]:
        for position in range(data.elements):
            if position % self.KEPT_ONE_IN:
                key_number, number = divmod(position, data.layout.elements_per_key)
                yield from data.type.remove(data.key(key_number), data.element(key_number, number))

    def prepare(self, stage: Stage) -> Action:
        admin = stage.connect()
        send = stage.sender(pipelines(self.removals(stage.data), max(1, stage.data.elements // (100 * stage.size))))
        defrag = ["activedefrag", "yes", "active-defrag-ignore-bytes", "4mb"]
        effort = ["active-defrag-cycle-min", "25", "active-defrag-cycle-max", "50"]

        def delete() -> None:
            send()
            admin.call("CONFIG", "SET", *defrag, *effort)
            # Some servers never stop trying.
            for _ in range(3):
                stage.sleep(self.QUIET_SECONDS * stage.size / 10)
                if admin.info("memory")["active_defrag_running"] == "0":
                    break
            # Stock servers would return their free pages only after ten seconds.
            admin.call("MEMORY", "PURGE")

        return delete


class LostMaster(Part):
    def __str__(self) -> str:
        return "for half of the time, the server is a replica that cannot reach its master"

    def fits(self, scenario: Scenario) -> bool:
        # Only a replica has to keep what has expired. Its writers fail on any server.
        is_alone = not (scenario.has(FullSync) or scenario.settings.is_cluster or scenario.settings.has_replica)
        return scenario.has(ExpiryWave) and is_alone

    def prepare(self, stage: Stage) -> Action:
        # The port is reserved, and refuses connections.
        port = reserve_port(stage.cleanup)
        admin = stage.connect()

        def follow_nobody() -> None:
            admin.call("REPLICAOF", HOST, port)
            stage.sleep(stage.seconds / 2)
            admin.call("REPLICAOF", "NO", "ONE")

        return follow_nobody


class HangingNode(Part):
    def __str__(self) -> str:
        return "another node of the cluster hangs, while a client publishes short messages"

    def fits(self, scenario: Scenario) -> bool:
        return scenario.settings.is_cluster

    def prepare(self, stage: Stage) -> Action:
        other = stage.program.start(stage.cleanup, "cluster-enabled yes")
        nodes = [stage.connect(), stage.connect(other)]
        nodes[0].call("CLUSTER", "MEET", HOST, other.port, nodes[1].call("CONFIG", "GET", "cluster-port")[1])

        def knows_both(node: Connection) -> bool:
            view = node.call("CLUSTER", "NODES")
            return view.count(" connected") == 2 and "handshake" not in view

        stage.wait_until("the nodes have met", lambda: all(map(knows_both, nodes)))
        publish = publisher(stage, 3000, 10)

        def hang() -> None:
            other.process.send_signal(signal.SIGSTOP)
            publish()
            other.process.send_signal(signal.SIGCONT)

        return hang


EVENTS: list[type[Part]] = [
    Save,
    Rewrite,
    FullSync,
    Backup,
    ExpiryWave,
    Deletion,
    LostMaster,
    HangingNode,
    Restart,
    BrokenLink,
]
