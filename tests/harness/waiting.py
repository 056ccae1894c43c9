"""Waits for conditions."""

import time
from collections.abc import Callable

PATIENCE_SECONDS = 120


class Failure(Exception):
    """A command has failed, or a result is wrong."""


class ServerFailure(Failure):
    """A server has not done what a test needs in order to go on."""


def wait_until(what: str, condition: Callable[[], object], poll_seconds: float = 0.2) -> None:
    """Waits until the condition is true. A `Failure` counts as false."""
    deadline, last = time.monotonic() + PATIENCE_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except Failure as failure:
            last = f". The last error: {failure}"
        time.sleep(poll_seconds)
    raise ServerFailure(f"waited in vain until {what}{last}")
