"""Runs each trial in namespaces of its own, for the network, mounts and process IDs. Nothing is left of them."""

import os
import pickle
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from faults.network import RESET, run
from faults.schedule import Schedule
from harness.process import UNSHARE, ToolFailure
from program import Program

Result = TypeVar("Result")

PACKAGES = {
    "unshare": "util-linux",
    "mount": "mount",
    "ip": "iproute2",
    "tc": "iproute2",
    "nft": "nftables",
    "cc": "gcc",
}
# Uses each feature of the kernel that a trial needs.
KERNEL_PROBE = f"""
    mount -t tmpfs tmpfs /run
    ip netns add host
    ip link add name cable type veth peer name eth0 netns host
    ip rule add iif cable lookup 100
    tc qdisc add dev cable root handle 1: htb
    tc filter add dev cable parent 1: protocol ip u32 match ip dst 10.0.0.0/8 flowid 1:1
    echo 1 >/proc/sys/net/ipv4/ip_forward
    nft 'add table ip t; add chain ip t c {{ type filter hook prerouting priority 0; }}'
    nft 'add rule ip t c socket transparent 1 numgen random mod 3 == 0 ip protocol tcp {RESET}'
"""


@dataclass(frozen=True)
class Order:
    schedule: Schedule
    program: Program
    # For the mixed hosts of the deployment.
    mixed_program: Program
    disk_library: bytes
    # Whether the disturbed shards also get clients that record a history.
    records_history: bool = False


@dataclass(frozen=True)
class NoStart:
    """The deployment could not be formed."""

    reason: str
    logs: dict[str, str]


def missing_requirement() -> str | None:
    if missing := [f"{tool} (package {package})" for tool, package in PACKAGES.items() if not shutil.which(tool)]:
        return ", ".join(missing)
    if os.geteuid() != 0:
        return "the right of root to create namespaces"
    try:
        run(*UNSHARE, "sh", "-e", script=[KERNEL_PROBE])
    except ToolFailure as failure:
        return f"a right or a feature of the kernel ({str(failure).splitlines()[0]})"
    return None


class Sandboxes:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._running: set[subprocess.Popen[bytes]] = set()
        self._is_closed = False

    def run(self, trial: Callable[[], Result]) -> Result:
        """Calls a function in new namespaces. Requires: it and its result can be pickled."""
        with tempfile.TemporaryFile() as errors:
            with self._lock:
                if self._is_closed:
                    raise ToolFailure("no more trials are started")
                process = subprocess.Popen(
                    [*UNSHARE, sys.executable, "-B", "-m", "faults.first_process"],
                    cwd=Path(__file__).resolve().parents[1],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=errors,
                    start_new_session=True,
                )
                self._running.add(process)
            # The trial ends if its input is closed, also by the end of this process.
            with process:
                assert process.stdin and process.stdout
                pickle.dump(trial, process.stdin)
                process.stdin.flush()
                output = process.stdout.read()
                code = process.wait()
            with self._lock:
                self._running.remove(process)
            if code:
                errors.seek(0)
                raise ToolFailure(f"a trial has ended with {code}:\n{errors.read().decode(errors='replace')}")
        result: Result = pickle.loads(output)
        return result

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            for process in self._running:
                process.kill()
