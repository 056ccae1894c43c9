"""Runs programs, to their end or in the background."""

import os
import shlex
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from harness.waiting import PATIENCE_SECONDS, Failure

_AS_ROOT = [] if os.geteuid() == 0 else ["--user", "--map-root-user"]
# Gives the command that follows a network and mounts of its own. All its processes end with it.
UNSHARE = ["unshare", *_AS_ROOT, "--net", "--pid", "--mount-proc", "--fork", "--kill-child"]


class ToolFailure(Failure):
    """A program that must succeed has failed."""


def run(*command: str, stdin: bytes = b"", timeout: float | None = None, env: dict[str, str] | None = None) -> str:
    """Returns the output of a command that must succeed."""
    try:
        result = subprocess.run(command, input=stdin, capture_output=True, timeout=timeout, env=env, check=False)
    except subprocess.TimeoutExpired:
        raise ToolFailure(f"{shlex.join(command)} has not ended after {timeout} s") from None
    if result.returncode != 0:
        output = (result.stdout + result.stderr).decode(errors="replace")
        raise ToolFailure(f"{shlex.join(command)} ended with {result.returncode}: {output[-3000:]}")
    return result.stdout.decode(errors="replace").replace("\r", "").strip()


class Process(subprocess.Popen[bytes]):
    """A program in the background, which appends its output to `log`. `network` names one of `ip netns`."""

    def __init__(
        self, command: Sequence[str | Path], cwd: Path, log: Path, env: dict[str, str] | None = None, network: str = ""
    ) -> None:
        words = ["ip", "netns", "exec", network, *command] if network else command
        with log.open("ab") as file:
            super().__init__(
                words, cwd=cwd, env=env, stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True
            )
        self._is_killed = False

    def signal_all(self, number: signal.Signals) -> None:
        """Sends a signal to the process and its children."""
        with suppress(ProcessLookupError):
            os.killpg(self.pid, number)

    def kill(self) -> None:
        """Ends the process and its children, and waits for it."""
        if not self._is_killed:
            self.signal_all(signal.SIGKILL)
        self._is_killed = True
        self.wait()

    def stop(self, grace_seconds: float = PATIENCE_SECONDS) -> bool:
        """Sends SIGTERM, and SIGKILL after this time. Returns whether the process has ended in good order."""
        self.terminate()
        with suppress(subprocess.TimeoutExpired):
            self.wait(grace_seconds)
        self.kill()
        return self.returncode == 0
