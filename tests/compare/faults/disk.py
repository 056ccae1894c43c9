"""The disk of a host: a small file system in memory, whose calls `disk.c` delays and records."""

import os
import shutil
import struct
import tempfile
import threading
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from faults.network import run

HANG_MS = 2**32 - 1
# By default, Linux has written a change to the disk after this time, even without an fsync.
WRITEBACK_SECONDS = 35
DATA_FILES = ("*.rdb", "*.journal", "appendonlydir")


def build_library() -> bytes:
    with tempfile.TemporaryDirectory(prefix="balas-compare-") as folder:
        library = Path(folder, "disk.so")
        run("cc", "-O1", "-shared", "-fPIC", "-o", str(library), str(Path(__file__).with_name("disk.c")), "-ldl")
        return library.read_bytes()


class Disk:
    def __init__(self, mount_point: Path, library: Path, size_bytes: int, records_syncs: bool = False) -> None:
        self._size_bytes = size_bytes
        mount_point.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={size_bytes}", "tmpfs", str(mount_point))
        # The `dir` of the server.
        self.directory = mount_point / "dir"
        self.directory.mkdir()
        self.has_been_full = False
        self._filler = mount_point / "filler"
        self._filler_lock = threading.Lock()
        self._delays = mount_point.with_suffix(".delays")
        self._delays.touch()
        self._set_delays(0, 0)
        self.environment = [f"LD_PRELOAD={library}", f"DISK_DELAYS={self._delays}"]
        # The contents of each file at its last fsync, named by inode.
        self._synced = mount_point.with_suffix(".synced") if records_syncs else None
        if self._synced:
            self._synced.mkdir()
            self.environment.append(f"DISK_SYNCED={self._synced}")

    @contextmanager
    def delayed(self, write_ms: int, sync_ms: int) -> Iterator[None]:
        self._set_delays(write_ms, sync_ms)
        yield
        self._set_delays(0, 0)

    def _set_delays(self, write_ms: int, sync_ms: int) -> None:
        with self._delays.open("r+b") as delays:
            delays.write(struct.pack("II", write_ms, sync_ms))

    @contextmanager
    def full(self) -> Iterator[None]:
        self.has_been_full = True
        with self._filler_lock:
            self._fill()
        yield
        with self._filler_lock:
            self._filler.unlink()

    def _fill(self) -> None:
        with suppress(OSError):
            self._filler.write_bytes(bytes(self._size_bytes))

    def write(self, path: Path, text: str) -> None:
        """Writes and syncs a file, also if the disk is full."""
        with self._filler_lock:
            is_full = self._filler.exists()
            if is_full:
                os.truncate(self._filler, 0)
            path.write_text(text)
            if self._synced:
                shutil.copy2(path, self._synced / str(path.stat().st_ino))
            if is_full:
                self._fill()

    def lose_unsynced_data(self) -> dict[str, tuple[int, int]]:
        """Resets each recently written file to its last fsync. Returns the old and new sizes of those that change.

        A file without any fsync becomes empty. Creations, renames and deletions survive.
        Requires: `records_syncs`, and no process uses the disk.
        """
        assert self._synced
        changes = {}
        for path in filter(Path.is_file, sorted(self.directory.rglob("*"))):
            copy, written = self._synced / str(path.stat().st_ino), path.read_bytes()
            if time.time() - path.stat().st_mtime > WRITEBACK_SECONDS:
                shutil.copy2(path, copy)
            synced = copy.read_bytes() if copy.exists() else b""
            if synced != written:
                times = (copy if copy.exists() else path).stat()
                path.write_bytes(synced)
                os.utime(path, ns=(times.st_atime_ns, times.st_mtime_ns))
                changes[str(path.relative_to(self.directory))] = len(written), len(synced)
        return changes

    def delete(self, *patterns: str, keeps: Collection[str] = ()) -> None:
        for path in [path for pattern in patterns for path in self.directory.glob(pattern)]:
            if path.name in keeps:
                continue
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
