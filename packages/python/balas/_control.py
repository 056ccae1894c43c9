"""Finds the binary, and exchanges lines of JSON with `balas cluster control`."""

import atexit
import functools
import json
import os
import platform
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from typing import Any


class BalasError(Exception):
    """The nodes did not start, or an operation has failed."""


def binary_path() -> Path:
    """Returns the path of the program `balas`: that in the variable BALAS_BINARY, or else that of this package."""
    path = os.environ.get("BALAS_BINARY")
    return Path(path) if path else _installed_binary()


@functools.cache
def _installed_binary() -> Path:
    # `pip install --target` moves scripts here, and does not record that.
    candidates = [Path(__file__).parent.parent / "bin/balas"]
    with suppress(metadata.PackageNotFoundError):
        candidates += [Path(file.locate()) for file in metadata.files("balas") or [] if file.name == "balas"]
    for path in candidates:
        if platform.system() == "Linux" and path.is_file():
            return path.resolve()
    raise BalasError(
        f"This package has no binary for {platform.system()} on {platform.machine()}. The wheels with a binary are for "
        "Linux on x86-64 and aarch64. Elsewhere, use the container image `balas` (see docs/tasks/containers.md)."
    )


class Control:
    """The process that owns the nodes. It removes them when this process ends, however that happens."""

    def __init__(self, arguments: list[str]) -> None:
        command, pipe = [str(binary_path()), "cluster", "control", *arguments], subprocess.PIPE
        try:
            # In a session of its own, it survives a Ctrl-C that is meant for a debugger.
            self._process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, start_new_session=True)
        except OSError as error:
            raise BalasError(f"cannot start {command[0]}: {error.strerror}") from error
        self._owner = os.getpid()
        self._lock = threading.RLock()
        self._stop_reason: str | None = None
        atexit.register(self.stop)
        self.description = self._exchange(b"")
        self.on_entry: Callable[[int], None] = lambda _: None
        """Gets the port that a new client should use."""

    def change(self, command: str, **arguments: object) -> Any:
        """Sends a request after which another node can be the entry."""
        result = self.request(command, **arguments)
        self.on_entry(self.request("entry"))
        return result

    def request(self, command: str, **arguments: object) -> Any:
        # A key of bytes becomes a list of numbers.
        return self._exchange(json.dumps({"command": command, **arguments}, default=list).encode() + b"\n")

    def _exchange(self, request: bytes) -> Any:
        assert self._process.stdin and self._process.stdout
        with self._lock:
            if self._stop_reason:
                raise BalasError(self._stop_reason)
            try:
                self._process.stdin.write(request)
                self._process.stdin.flush()
                line = self._process.stdout.readline()
            except BrokenPipeError:
                line = b""
            except BaseException:
                # After Ctrl-C or the timeout of a test, the next request would get the reply to this one.
                self.stop()
                raise
        if not line:
            raise BalasError(self.stop())
        reply = json.loads(line)
        if "error" in reply:
            raise BalasError(reply["error"])
        return reply["result"]

    def stop(self) -> str:
        """Waits until the nodes and their files are gone. Returns the error message for later requests."""
        atexit.unregister(self.stop)
        if os.getpid() != self._owner:
            return "the deployment belongs to the parent of this process"
        self._process.terminate()
        with self._lock:
            if not self._stop_reason:
                _, errors = self._process.communicate()
                self._stop_reason = errors.decode(errors="replace").strip() or "the deployment has been stopped"
            return self._stop_reason
