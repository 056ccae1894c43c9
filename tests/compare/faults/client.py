"""A connection to a host that reads one reply at a time. A server in trouble may refuse even PING."""

from collections.abc import Sequence
from contextlib import closing
from typing import ClassVar

from faults.deployment import Replication, address_of, port_of
from harness.connection import Command, Connection, Word, encode
from harness.waiting import ServerFailure

TIMEOUT_SECONDS = 3
WAIT_MS = 700


class Unconfirmed(ServerFailure):
    """A write has been executed, but WAIT has not confirmed it."""


class Client(Connection):
    # The `requirepass` of all hosts. Each deployment has a process of its own.
    password: ClassVar[str | None] = None

    def __init__(self, host: str, timeout_seconds: float = TIMEOUT_SECONDS) -> None:
        super().__init__(port_of(host), timeout_seconds, address_of(host))
        if self.password:
            self.call("AUTH", self.password)

    def ask(self, *command: Word) -> list[str]:
        """Returns the strings and numbers of the reply as a flat list. Raises `ServerFailure` for an error."""
        return _flat(self.call(*command))

    def ask_all(self, commands: Sequence[Command]) -> list[list[str]]:
        """Sends a pipeline. Raises `ServerFailure` for the first error, and the connection is then of no more use."""
        self.send(b"".join(map(encode, commands)))
        return [_flat(self.read()) for _ in commands]

    def write(self, replication: Replication, *command: Word) -> list[str]:
        """As `ask`, but returns only if the write counts as acknowledged."""
        reply = self.ask(*command)
        if replication is Replication.WAIT:
            try:
                replicas = self.ask("WAIT", 1, WAIT_MS)
            except ServerFailure as error:
                raise Unconfirmed(f"WAIT fails: {error}") from error
            if replicas == ["0"]:
                raise Unconfirmed("WAIT finds no replica")
        return reply


def _flat(reply: object) -> list[str]:
    if isinstance(reply, list):
        return [word for part in reply for word in _flat(part)]
    return [] if reply is None else [str(reply)]


def ask(host: str, *command: Word) -> list[str]:
    try:
        with closing(Client(host)) as client:
            return client.ask(*command)
    except (OSError, ServerFailure) as error:
        raise ServerFailure(f"{host} answers {command[0]!s} with: {error}") from error


def fields(host: str, *command: Word) -> dict[str, str]:
    """Returns the reply to a command like INFO."""
    return dict(line.split(":", 1) for line in ask(host, *command)[0].splitlines() if ":" in line)
