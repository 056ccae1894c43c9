"""Reads what a server and its child processes consume."""

import os
import re
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from harness.server import Server


@dataclass(frozen=True)
class Usage:
    server: Server

    def cpu_seconds(self) -> float:
        """Returns the CPU time of all threads and child processes, including those that have ended."""
        ticks = sum(
            int(field) for pid in self._pids() for field in _read(pid, "stat").rpartition(")")[2].split()[11:15]
        )
        return ticks / os.sysconf("SC_CLK_TCK")

    def own_cpu_seconds(self) -> float:
        """Returns the CPU time without child processes, to the nanosecond."""
        # The clock that `clock_getcpuclockid` returns.
        return time.clock_gettime(~self.server.process.pid << 3 | 2)

    def file_bytes(self) -> int:
        """Returns the size of the RDB file and the AOF."""
        total = 0
        for path in [self.server.folder / "dump.rdb", *self.server.folder.glob("appendonlydir/appendonly*")]:
            with suppress(FileNotFoundError):
                total += path.stat().st_size
        return total

    def memory_bytes(self) -> int:
        """Returns the resident memory without files. A page that is shared with a child process counts once."""
        # The parent is first: a child that ends between two readings must not leave its share to be counted again.
        return sum(_bytes(_read(pid, "smaps_rollup"), "Pss_Anon", "Pss_Shmem") for pid in self._pids())

    def reset_own_peak(self) -> None:
        Path(f"/proc/{self.server.process.pid}/clear_refs").write_text("5")

    def own_peak_bytes(self) -> int:
        """Returns the peak without child processes. The kernel records it, however short it is."""
        status = _read(self.server.process.pid, "status")
        return _bytes(status, "VmHWM") - _bytes(status, "RssFile")

    def _pids(self) -> list[int]:
        pids = [self.server.process.pid]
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
