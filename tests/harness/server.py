"""A server with its ports and its folder. An `ExitStack` releases each of them."""

import functools
import re
import socket
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from harness.connection import HOST, Connection
from harness.process import Process, run
from harness.waiting import PATIENCE_SECONDS, ServerFailure, require, wait_until


def temporary_folder(cleanup: ExitStack) -> Path:
    return Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="balas-harness-")))


def reserve_port(cleanup: ExitStack) -> int:
    """Keeps a free port from others. A server can listen on it, because it sets SO_REUSEADDR."""
    reservation = cleanup.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind((HOST, 0))
    return int(reservation.getsockname()[1])


@functools.cache
def plain_bus_directives(program: Path) -> tuple[str, ...]:
    """Returns what a cluster node needs to run without TLS. Redis refuses that by default since 8.12."""
    redis = re.match(r"Redis server v=(\d+)\.(\d+)", run(str(program), "--version"))
    return ("cluster-bus-port-protected-mode no",) if redis and (int(redis[1]), int(redis[2])) >= (8, 12) else ()


@functools.cache
def has_groups(program: Path) -> bool:
    return b"group-members" in program.read_bytes()


class Server:
    """Starts in a temporary folder on free ports, or with a given configuration file and its port."""

    def __init__(self, cleanup: ExitStack, program: Path, config: Path, port: int, *arguments: str) -> None:
        self._config, self.folder, self.port = config, config.parent, port
        self._cleanup, self.log = cleanup, temporary_folder(cleanup) / "log"
        self._command = [str(program), config.name, *arguments]
        self.start()
        self.wait_until_loaded()

    @staticmethod
    def temporary(cleanup: ExitStack, program: Path, directives: Sequence[str]) -> "Server":
        config, port = temporary_folder(cleanup) / "server.conf", reserve_port(cleanup)
        addresses = [f"bind {HOST}", f"port {port}", f"cluster-port {reserve_port(cleanup)}"]
        config.write_text("\n".join([*addresses, *directives, ""]))
        return Server(cleanup, program, config, port)

    def start(self, *arguments: str) -> None:
        """Returns when the server listens. It may still be loading."""
        self.process = Process([*self._command, *arguments], self.folder, self.log)
        self._cleanup.callback(self.process.kill)
        wait_until("the server listens", lambda: self.process.poll() is not None or self._listens(), 0.005)
        self.require_running()

    def _listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, self.port)) == 0

    def wait_until_loaded(self) -> None:
        with closing(self.connect()) as connection:
            if password := re.search(r'^requirepass "?(\w+)', self._config.read_text(), re.MULTILINE):
                connection.call("AUTH", password[1])
            wait_until("the server has loaded", lambda: connection.info().get("loading") != "1", 0.02)

    def connect(self) -> Connection:
        return Connection(self.port, PATIENCE_SECONDS)

    def require_running(self) -> None:
        if self.process.poll() is not None:
            end_of_log = " | ".join(self.log.read_text(errors="replace").splitlines()[-3:])
            raise ServerFailure(f"the server has ended: {end_of_log}")


class UnixServer:
    """A server without save points that listens only on a Unix socket, and a first connection to it."""

    def __init__(self, cleanup: ExitStack, *command: str | Path) -> None:
        folder = temporary_folder(cleanup)
        self.path = folder / "socket"
        options = ["--port", "0", "--unixsocket", str(self.path), "--dir", str(folder), "--save", ""]
        # `Process` would start a session, which Linux can schedule as a separate group. That would affect benchmarks.
        self.process = cleanup.enter_context(subprocess.Popen([*command, *options], stdout=subprocess.DEVNULL))
        cleanup.callback(self.process.kill)
        self.socket = cleanup.enter_context(socket.socket(socket.AF_UNIX))
        path = str(self.path)
        wait_until("it listens", lambda: self.process.poll() is not None or self.socket.connect_ex(path) == 0, 0.02)
        require(self.process.poll() is None, f"{command[0]} has ended")
