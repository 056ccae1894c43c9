"""The events that interrupt a server or its replication, and check what subscribers get meanwhile."""

import signal
from dataclasses import dataclass
from random import Random

from data import MB
from harness.connection import Connection, pipelines
from harness.server import Server
from harness.waiting import ServerFailure
from scenario import Part, Scenario
from snapshots import Rewrite, Save
from stage import Action, Figure, Stage
from usage import Usage

CHANNEL = "numbers"


def _publish(client: Connection, numbers: range, message_bytes: int = 0) -> None:
    for encoded in pipelines((["PUBLISH", CHANNEL, str(number).ljust(message_bytes)] for number in numbers), 50):
        client.require(encoded)


def _subscribe(stage: Stage, server: Server) -> Connection:
    subscriber = stage.connect(server)
    subscriber.call("SUBSCRIBE", CHANNEL)
    return subscriber


def _check_messages(stage: Stage, subscribers: dict[str, Connection], expected: range) -> None:
    stage.wait_for_replica()
    stage.connect().call("PUBLISH", CHANNEL, "last")
    for where, subscriber in subscribers.items():
        numbers = []
        while (message := subscriber.read()[2]) != "last":
            numbers.append(int(message))
        subscriber.close()
        arrived = len(set(numbers) & set(expected))
        stage.record(Figure.LOST_MESSAGES, where, len(expected) - arrived)
        stage.record(Figure.REPEATED_MESSAGES, where, len(numbers) - arrived)


@dataclass(frozen=True)
class Restart(Part):
    """Takes place after the clients have warmed up, and before they connect for the run."""

    MESSAGES = 2000
    LOAD_MICROS = 300_000

    is_of_replica: bool

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(is_of_replica=rng.random() < 0.3)

    def __str__(self) -> str:
        return f"first the {self.role} restarts, after messages were published, and a client subscribes while it loads"

    @property
    def role(self) -> str:
        return "replica" if self.is_of_replica else "master"

    def fits(self, scenario: Scenario) -> bool:
        return (scenario.settings.has_replica or not self.is_of_replica) and not scenario.settings.saves_often

    def warm_up(self, stage: Stage) -> None:
        server = stage.replica if self.is_of_replica and stage.replica else stage.server
        admin, usage = stage.connect(server), Usage(server)
        if admin.info("persistence")["aof_enabled"] == "1":
            Rewrite(is_disk_slow=False).perform(stage, admin)
        Save(is_disk_slow=False).perform(stage, admin)
        keys, file_bytes = int(admin.call("DBSIZE")), usage.file_bytes()
        _publish(stage.connect(), range(self.MESSAGES), 1000)
        stage.wait_for_replica()
        if self.is_of_replica:
            # From an older offset, any replica would get the messages again.
            Save(is_disk_slow=False).perform(stage, admin)
        if not server.process.stop():
            raise ServerFailure("the server does not stop in good order")
        stage.record(Figure.FILES, f"growth by messages on the {self.role}", (usage.file_bytes() - file_bytes) / MB)

        # Many keys take long enough by themselves.
        delay = self.LOAD_MICROS // keys if keys < 10_000 else 0
        server.start("--key-load-delay", str(delay), "--loading-process-events-interval-bytes", "1024")
        subscriber = _subscribe(stage, server)
        server.wait_until_loaded()
        stage.wait_for_cluster()
        _check_messages(stage, {f"restart of the {self.role}": subscriber}, range(0))
        stage.record(Figure.LOST_KEYS, f"restart of the {self.role}", keys - int(stage.connect(server).call("DBSIZE")))

    def prepare(self, stage: Stage) -> Action:
        return lambda: None


class BrokenLink(Part):
    STEPS = 10
    MESSAGES_EACH = 50

    def __str__(self) -> str:
        return "the link to the replica breaks for a moment, while messages go to subscribers on both servers"

    def fits(self, scenario: Scenario) -> bool:
        return scenario.settings.has_replica

    def prepare(self, stage: Stage) -> Action:
        assert stage.replica
        replica, admin = stage.replica, stage.connect()
        link = admin.call("CLIENT", "LIST", "TYPE", "replica").split()[0].removeprefix("id=")
        subscribers = {"master": _subscribe(stage, stage.server), "partial resync": _subscribe(stage, replica)}
        refused_resyncs = admin.info("stats")["sync_partial_err"]

        def publish() -> None:
            for step in stage.paced(self.STEPS):
                if step == self.STEPS // 2:
                    replica.process.send_signal(signal.SIGSTOP)
                    admin.call("CLIENT", "KILL", "ID", link)
                _publish(admin, range(step * self.MESSAGES_EACH, (step + 1) * self.MESSAGES_EACH))
                replica.process.send_signal(signal.SIGCONT)
            stage.wait_for_replica()
            # No server carries messages in a full sync.
            needs_full_sync = admin.info("stats")["sync_partial_err"] != refused_resyncs
            stage.record(Figure.REFUSAL, "partial resync", needs_full_sync)
            if needs_full_sync:
                del subscribers["partial resync"]
            _check_messages(stage, subscribers, range(self.STEPS * self.MESSAGES_EACH))

        return publish
