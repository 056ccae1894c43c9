"""A scenario: data, settings, clients and background events."""

from abc import ABC, abstractmethod
from dataclasses import dataclass
from random import Random
from typing import ClassVar

from data import Data, Expiry
from settings import Settings
from stage import Action, Stage


class Part(ABC):
    """A kind of client or of background event. Its amounts are those at size 1."""

    # Whether the duration of its action is the time until background work is done.
    is_background_work: ClassVar[bool] = False
    # Whether its preparation sets the moment at which the run begins. It is then prepared last.
    sets_begin: ClassVar[bool] = False

    @classmethod
    def draw(cls, rng: Random) -> "Part":
        return cls()

    @abstractmethod
    def __str__(self) -> str: ...

    def adds_expiring_fields(self) -> bool:
        return False

    def fits(self, scenario: "Scenario") -> bool:
        """Returns whether the part can be added to the scenario."""
        return True

    def warm_up(self, stage: Stage) -> None:
        """Runs when the data is there, before any part is prepared. Clients come before events."""
        return

    @abstractmethod
    def prepare(self, stage: Stage) -> Action:
        """Connects and encodes, which is not measured. Returns what the part does in a thread of its own."""


@dataclass(frozen=True)
class Scenario:
    data: Data
    settings: Settings
    clients: tuple[Part, ...] = ()
    events: tuple[Part, ...] = ()

    def has(self, *kinds: type) -> bool:
        return any(isinstance(part, kinds) for part in self.clients + self.events)

    def has_expiring_fields(self) -> bool:
        return self.data.expiry is Expiry.FIELDS or any(event.adds_expiring_fields() for event in self.events)

    def describe(self, size: int) -> list[str]:
        return [
            f"data: {self.data.times(size)}",
            f"settings: {self.settings}",
            *(f"client: {client}" for client in self.clients),
            *(f"event: {event}" for event in self.events),
        ]
