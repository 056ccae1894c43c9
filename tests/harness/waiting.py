"""Waits for conditions."""

import time
from collections.abc import Callable
from contextlib import suppress

PATIENCE_SECONDS = 120


class Failure(Exception):
    """A command has failed, or a result is wrong."""


class ServerFailure(Failure):
    """A server has not done what a test needs in order to go on."""


def require(condition: object, otherwise: str) -> None:
    if not condition:
        raise ServerFailure(otherwise)


def wait_until_passes(check: Callable[[], object], seconds: float = 40, poll_seconds: float = 0.25) -> object:
    """Repeats a check as long as it raises `Failure`, but at most for this time."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(Failure):
            return check()
        time.sleep(poll_seconds)
    return check()


def wait_until(what: str, condition: Callable[[], object], poll_seconds: float = 0.1) -> None:
    wait_until_passes(lambda: require(condition(), f"waited in vain until {what}"), PATIENCE_SECONDS, poll_seconds)
