"""Measures `balas record` and `balas replay`: the command rate, what recording costs the source, and the tools' memory.

The source is the reference. It gets SET, GET, INCR, HSET and ZADD from 50 clients, on 100,000 keys of each type.
The script fails unless every command is recorded, compared and equal.
"""

import argparse
import json
import re
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path

sys.path.append(str(Path(__file__).parents[2] / "tests"))
from harness.process import Process
from harness.server import Server, temporary_folder
from harness.waiting import wait_until

TESTS = ["set", "get", "incr", "hset", "zadd"]


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process, without its children."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / 100


def peak_mb(pid: int) -> float:
    found = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) / 1000 if found else 0


def load(balas: str, source: Server, commands: int, depth: int) -> tuple[float, float]:
    """Returns the elapsed time and the source's CPU time."""
    start, before = time.perf_counter(), cpu_seconds(source.process.pid)
    options = ["-n", str(commands // len(TESTS)), "-P", str(depth), "-r", "100000", "-t", ",".join(TESTS), "-q"]
    subprocess.check_output([balas, "benchmark", "-p", str(source.port), *options])
    return time.perf_counter() - start, cpu_seconds(source.process.pid) - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("balas", type=Path, help="the binary")
    parser.add_argument("reference", type=Path, help="redis-server or valkey-server")
    parser.add_argument("--commands", type=int, default=1_000_000)
    parser.add_argument("--depth", type=int, default=16, help="of the clients' pipelines")
    args = parser.parse_args()
    balas, reference, commands = str(args.balas.absolute()), args.reference.absolute(), args.commands

    def row(name: str, seconds: float, cpu: float, memory: str = "") -> None:
        print(
            f"| {name} | {seconds:.1f} | {commands / seconds:,.0f} | {cpu / commands * 1e6:.2f} | {memory} |",
            flush=True,
        )

    print(f"| {commands:,} commands | seconds | per second | CPU time per command, µs | peak memory, MB |")
    print("|---|---|---|---|---|")
    with ExitStack() as cleanup:
        source = Server.temporary(cleanup, reference, ['save ""', "repl-diskless-sync-delay 0"])
        folder = temporary_folder(cleanup)
        row("the source alone", *load(balas, source, commands, args.depth))
        with closing(source.connect()) as connection:
            connection.call("FLUSHALL")

        log = folder / "log"
        recorder = Process([balas, "record", str(source.port), "recording", "--for", "1h"], folder, log)
        cleanup.callback(recorder.kill)
        wait_until("it records", lambda: recorder.poll() is not None or "Recording" in log.read_text())
        seconds, cpu = load(balas, source, commands, args.depth)
        assert recorder.poll() is None, log.read_text()
        row("the source while it is recorded", seconds, cpu)
        row("balas record", seconds, cpu_seconds(recorder.pid), f"{peak_mb(recorder.pid):.0f}")
        recorder.send_signal(signal.SIGINT)
        assert recorder.wait() == 0, log.read_text()

        start, cpu, memory, log = time.perf_counter(), 0.0, 0.0, folder / "report"
        replay = Process([balas, "replay", "recording", "--against", reference, "--json"], folder, log)
        cleanup.callback(replay.kill)
        while replay.poll() is None:
            cpu, memory = cpu_seconds(replay.pid), max(memory, peak_mb(replay.pid))
            time.sleep(0.05)
        row("balas replay, without its servers", time.perf_counter() - start, cpu, f"{memory:.0f}")
        assert replay.returncode == 0, log.read_text()
        assert json.loads(log.read_text().splitlines()[-1])["compared_calls"] >= commands, log.read_text()


if __name__ == "__main__":
    main()
