"""The clients that call the commands of one group of the command table."""

from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from calls import ADD, LARGE, MISSING, Call, creation, draw_call
from harness.connection import Command, Connection, error_kinds, pipeline, pipelines
from scenario import Part
from stage import Action, Figure, Stage
from tables import Tables


@dataclass(frozen=True)
class Commands(Part):
    """Runs beside other clients and events. Each call gets fresh copies of its keys."""

    CALLS_EACH = 2
    ELEMENTS = 100

    group: str
    # The group whose type the keys have.
    key_group: str
    calls: tuple[Call, ...]

    @classmethod
    def from_tables(cls, rng: Random, tables: Tables) -> "Commands":
        # Each name has a generator of its own, so that a new command changes few seeds.
        salt = rng.random()
        group = max(tables.commands, key=lambda syntax: Random(f"{salt} {syntax.name}").random()).group
        members = [syntax for syntax in tables.commands if syntax.group == group]
        calls = [draw_call(each, Random(f"{salt} {each.name} {n}")) for each in members for n in range(cls.CALLS_EACH)]
        key_group = rng.choice(list(ADD)) if group in ("generic", "server") else group
        return cls(group, key_group, tuple({str(call): call for call in calls}.values()))

    def __str__(self) -> str:
        return f"makes {len(self.calls)} calls of the {self.group} commands, on {self.key_group} keys of its own"

    def connect(self, stage: Stage) -> Connection:
        client = stage.connect()
        for key, elements in [("{own}large-original", self.ELEMENTS * stage.size), ("{own}small-original", 2)]:
            for encoded in pipelines(creation(self.key_group, key, elements), 1000):
                client.require(encoded)
        return client

    @staticmethod
    def copies(call: Call) -> Iterator[Command]:
        return (["COPY", f"{{own}}{'large' if key == LARGE else 'small'}-original", key] for key in call.keys)

    def prepare(self, stage: Stage) -> Action:
        client = self.connect(stage)
        work = [pipeline([*self.copies(call), call.words, ["DEL", MISSING, *call.keys]]) for call in self.calls]

        def send() -> None:
            for number in stage.paced(len(work)):
                # Other errors depend on which keys have been evicted.
                stage.count_errors({"OOM", "MISCONF", "BUSY"}.intersection(error_kinds(client.exchange(work[number]))))

        return send


class Sweep(Commands):
    """Measures each call. Requires: nothing else is active, and the server is no replica."""

    CALLS_EACH = 6
    ELEMENTS = 2000

    def __str__(self) -> str:
        return f"{super().__str__()}, and measures each"

    def prepare(self, stage: Stage) -> Action:
        client = self.connect(stage)
        # OBJECT FREQ then counts each use.
        client.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu", "lfu-log-factor", 0, "lfu-decay-time", 0)
        # The probes, which begin with the action, would add their CPU time.
        for call in self.calls:
            client.require(pipeline(self.copies(call)))
            self._measure(stage, client, call)
            client.call("DEL", MISSING, *call.keys)
        return lambda: None

    @staticmethod
    def _measure(stage: Stage, client: Connection, call: Call) -> None:
        frequency: Command = ["OBJECT", "FREQ", call.keys[-1] if call.keys else MISSING]
        before = client.call(*frequency)
        milliseconds = [_cpu_ms(stage, client, call)]
        stage.record(Figure.REFUSAL, str(call), milliseconds == [None])
        if milliseconds == [None]:
            return
        if before and (after := client.call(*frequency)):
            stage.record(Figure.UNCOUNTED_USE, str(call), int(after) <= int(before))
            stage.record(Figure.COUNTED_USE, str(call), int(after) > int(before))
        if not call.syntax.is_write:
            milliseconds.append(_cpu_ms(stage, client, call))
        stage.record(Figure.CALL_TIME, str(call), min(time for time in milliseconds if time is not None))


def _cpu_ms(stage: Stage, client: Connection, call: Call) -> float | None:
    """Returns the CPU time of a call, or of a whole iteration if it has a cursor. Returns None after an error."""
    words, start = list(call.words), stage.usage.own_cpu_seconds()
    while not (reply := client.exchange(pipeline([words]))).startswith(b"-"):
        if call.cursor_index is None or (cursor := reply.split(b"\r\n", 3)[2]) == b"0":
            # The kernel adds the time of a thread when that sleeps.
            stage.sleep(0.001)
            return 1000 * (stage.usage.own_cpu_seconds() - start)
        words[call.cursor_index] = cursor.decode()
    return None
