"""Clients that create background work as fast as they can. Their figure is the share of it that is left at the end."""

import time
from dataclasses import dataclass
from random import Random

from harness.connection import Command, error_kinds, pipeline
from scenario import Part
from stage import Action, Figure, Stage

# It is replaced in the encoded commands.
PLACEHOLDER = b"########"


def _flood(stage: Stage, commands: list[Command]) -> int:
    """Repeats the commands with new keys until the run ends. Returns the number of repetitions."""
    encoded, client, repetitions = pipeline(commands), stage.connect(), 0
    while repetitions == 0 or time.monotonic() < stage.begin + stage.seconds:
        stage.count_errors(error_kinds(client.exchange(encoded.replace(PLACEHOLDER, b"%08d" % repetitions))))
        repetitions += 1
    return repetitions


@dataclass(frozen=True)
class ShortLivedKeys(Part):
    """Requires: no other key has an expiry."""

    DEPTH = 2000

    life_ms: int

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(rng.choice([1, 50]))

    def __str__(self) -> str:
        return f"sets keys that live for {self.life_ms} ms, as fast as it can"

    def prepare(self, stage: Stage) -> Action:
        keys = (b"short:%b:%d" % (PLACEHOLDER, number) for number in range(self.DEPTH))
        commands: list[Command] = [["SET", key, 1, "PX", self.life_ms] for key in keys]
        admin = stage.connect()

        def write() -> None:
            written = self.DEPTH * _flood(stage, commands)
            left = int(admin.info("keyspace").get("expires", "0"))
            stage.record(Figure.BACKLOG, "keys to expire", 100 * left / written)

        return write


class ShortLivedSets(Part):
    DEPTH = 20

    def __str__(self) -> str:
        return "copies a large set and unlinks the copy, as fast as it can"

    def prepare(self, stage: Stage) -> Action:
        admin = stage.connect()
        admin.call("SADD", "{set}", *(f"member:{number}" for number in range(10_000)))
        commands: list[Command] = [["SUNIONSTORE", "{set}copy", "{set}"], ["UNLINK", "{set}copy"]]

        def write() -> None:
            written = self.DEPTH * _flood(stage, commands * self.DEPTH)
            left = int(admin.info("memory")["lazyfree_pending_objects"])
            stage.record(Figure.BACKLOG, "values to free", 100 * left / written)

        return write


PRODUCERS: list[type[Part]] = [ShortLivedKeys, ShortLivedSets]
