"""Clients whose scripts and functions compute their commands and keys."""

from dataclasses import dataclass
from random import Random

from harness.connection import Command, error_kinds, pipeline
from scenario import Part
from stage import Action, Stage

# Lua expressions for the key of a job.
JOB_KEYS = ["KEYS[2]", "KEYS[1] .. ':' .. id", "ARGV[2] .. id", "string.format('%s:%d', ARGV[2], id)"]
# Lua statements that add 1 to `key`.
INCREMENTS = [
    "redis.call('INCR', key)",
    "redis.call(ARGV[3], key)",
    "redis.call(unpack(cjson.decode(cjson.encode({'INCRBY', key, 1}))))",
    "local function add(...) return redis.call(...) end add(id % 2 == 0 and 'incr' or 'INCR', key)",
    "KEYS[3] = key redis.call('INCR', KEYS[3])",
    "redis.call('INCR', key .. '+') redis.call('CO' .. 'PY', key .. '+', key) redis.call('DEL', key .. '+')",
]


@dataclass(frozen=True)
class ComputingScripts(Part):
    """Each run writes its declared key first, and leaves no other. A run that sees half of another one fails."""

    key: str
    increment: str
    is_function: bool

    CONNECTIONS = 4
    ROUNDS = 5
    JOBS = 100

    @classmethod
    def draw(cls, rng: Random) -> Part:
        return cls(rng.choice(JOB_KEYS), rng.choice(INCREMENTS), rng.random() < 0.5)

    def __str__(self) -> str:
        kind = "function" if self.is_function else "script"
        return f"{self.CONNECTIONS} connections run a {kind} at once, with key = {self.key}: {self.increment}"

    def _round(self, number: int) -> tuple[Command, Command]:
        """Returns the commands that load and call the code. It differs in each round, so it has never run before."""
        body = f"""redis.call('SET', KEYS[1], {number})
            for id = 1, tonumber(ARGV[1]) do
                local key = {self.key} {self.increment}
                if redis.call('GETDEL', key) ~= '1' then return redis.error_reply('TORN job') end
            end"""
        if not self.is_function:
            return ["SCRIPT", "LOAD", body], ["EVAL", body]
        library = f"#!lua name=jobs\nredis.register_function('work', function(KEYS, ARGV) {body} end)"
        return ["FUNCTION", "LOAD", "REPLACE", library], ["FCALL", "work"]

    def prepare(self, stage: Stage) -> Action:
        clients, rounds = [stage.connect() for _ in range(self.CONNECTIONS)], self.ROUNDS * stage.size
        is_cluster = clients[0].info("cluster")["cluster_enabled"] == "1"

        def arguments(client: int, jobs: int) -> Command:
            queue = f"{{queue{client}}}" if is_cluster else f"queue{client}"
            return [2, queue, f"{queue}:job", jobs, queue if is_cluster else "shared", "INCR"]

        def work() -> None:
            for load, call in map(self._round, range(rounds)):
                # The first run finds no jobs.
                stage.count_errors(error_kinds(clients[0].exchange(pipeline([load, [*call, *arguments(0, 0)]]))))
                for number, client in enumerate(clients):
                    client.send(pipeline([[*call, *arguments(number, self.JOBS)]]))
                for client in clients:
                    stage.count_errors(error_kinds(b"".join(client.replies())))
                stage.sleep(stage.seconds / rounds)

        return work
