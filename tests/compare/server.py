"""Starts a server, and reads from /proc what it and its child processes consume."""

import os
import re
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from connection import HOST, ServerFailure

START_SECONDS = 60
START_ATTEMPTS = 3
# Where the defaults of the servers differ, or would start background work that the scenario does not name.
COMMON_DIRECTIVES = [
    'save ""',
    "auto-aof-rewrite-percentage 0",
    "repl-backlog-size 1mb",
    "repl-diskless-sync-delay 0",
    "cluster-node-timeout 60000",
]


@dataclass(frozen=True)
class Program:
    name: str
    path: Path
    is_balas: bool
    modules: tuple[Path, ...] = ()


@dataclass(frozen=True)
class Server:
    program: Program
    process: subprocess.Popen[bytes]
    port: int
    bus_port: int
    log: Path

    def has_ended(self) -> bool:
        return self.process.poll() is not None

    def end_of_log(self) -> str:
        return " | ".join(self.log.read_text(errors="replace").splitlines()[-3:])

    def cpu_seconds(self) -> float:
        """Returns the CPU time of all threads and child processes, including those that have ended."""
        ticks = sum(
            int(field) for pid in self._pids() for field in _read(pid, "stat").rpartition(")")[2].split()[11:15]
        )
        return ticks / os.sysconf("SC_CLK_TCK")

    def memory_bytes(self) -> int:
        """Returns the resident memory without files. A page that is shared with a child process counts once."""
        # The parent is first: a child that ends between two readings must not leave its share to be counted again.
        return sum(_bytes(_read(pid, "smaps_rollup"), "Pss_Anon", "Pss_Shmem") for pid in self._pids())

    def reset_own_peak(self) -> None:
        Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")

    def own_peak_bytes(self) -> int:
        """Returns the peak without child processes. The kernel records it, however short it is."""
        status = _read(self.process.pid, "status")
        return _bytes(status, "VmHWM") - _bytes(status, "RssFile")

    def _pids(self) -> list[int]:
        pids = [self.process.pid]
        for pid in pids:
            with suppress(FileNotFoundError, ProcessLookupError):
                for thread in os.listdir(f"/proc/{pid}/task"):
                    pids.extend(map(int, _read(pid, f"task/{thread}/children").split()))
        return pids


def _read(pid: int, name: str) -> str:
    """Returns a file of /proc, or nothing if the process has ended."""
    try:
        return Path(f"/proc/{pid}/{name}").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return ""


def _bytes(text: str, *fields: str) -> int:
    return 1024 * sum(map(int, re.findall(rf"^(?:{'|'.join(fields)}):\s+(\d+) kB", text, re.MULTILINE)))


def _free_ports() -> tuple[int, int]:
    with socket.create_server((HOST, 0)) as first, socket.create_server((HOST, 0)) as second:
        return first.getsockname()[1], second.getsockname()[1]


def _becomes_ready(server: Server) -> bool:
    deadline = time.monotonic() + START_SECONDS
    while not server.has_ended() and time.monotonic() < deadline:
        if b"Ready to accept connections" in server.log.read_bytes():
            return True
        time.sleep(0.01)
    return False


@contextmanager
def _launched(program: Program, directives: Sequence[str]) -> Iterator[Server]:
    with tempfile.TemporaryDirectory(prefix="balas-compare-") as folder:
        port, bus_port = _free_ports()
        config, log = Path(folder, "server.conf"), Path(folder, "log")
        addresses = [f"bind {HOST}", f"port {port}", f"cluster-port {bus_port}"]
        modules = [f'loadmodule "{module}"' for module in program.modules]
        config.write_text("\n".join([*addresses, *modules, *COMMON_DIRECTIVES, *directives, ""]))
        with log.open("wb") as output:
            process = subprocess.Popen(
                [program.path, config], cwd=folder, stdout=output, stderr=output, start_new_session=True
            )
        try:
            yield Server(program, process, port, bus_port, log)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


@contextmanager
def started(program: Program, directives: Sequence[str]) -> Iterator[Server]:
    """Runs a server in a temporary folder. Afterwards, it is killed with its child processes."""
    # Another process can take a free port before the server does.
    for _ in range(START_ATTEMPTS):
        with _launched(program, directives) as server:
            if _becomes_ready(server):
                yield server
                return
            reason = server.end_of_log()
    raise ServerFailure(f"no start: {reason}")
