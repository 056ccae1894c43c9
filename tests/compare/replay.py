"""Records Celery, BullMQ, RQ, rate limiters and a session cache on each stock server, and replays them on Balas.

Exits with 1 if a replay finds a difference, or covers less than 90% of the commands. Needs BALAS_BIN, BALAS_PEERS,
BALAS_PYTHON and BALAS_NODE_MODULES, which tests/setup.sh sets.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

from harness.connection import HOST
from harness.process import Process, run
from harness.server import Server, temporary_folder
from harness.waiting import PATIENCE_SECONDS, require, wait_until

CLIENTS = Path(__file__).parent.parent / "clients"
PROGRAMS = {"redis72": "redis-server", "redis8": "redis-server", "valkey9": "valkey-server"}
PASSWORD = "password-of-the-source"
COVERED_MIN = 0.9
# Celery's broker and RQ need a single server.
OF_SERVER = ["celery", "rq", "bullmq", "sessions", "limiters"]
OF_CLUSTER = ["cluster-bullmq", "cluster-sessions", "cluster-limiters"]


def start_source(cleanup: ExitStack, balas: str, program: Path, is_cluster: bool) -> Server:
    """Starts a server or a cluster of six nodes, with a password. Returns one node."""
    directives = ['save ""', "repl-diskless-sync-delay 0", f"masterauth {PASSWORD}"]
    directives += ["cluster-enabled yes", "cluster-node-timeout 60000"] if is_cluster else []
    nodes = [Server.temporary(cleanup, program, directives) for _ in range(6 if is_cluster else 1)]
    for node in nodes:
        with closing(node.connect()) as connection:
            connection.call("CONFIG", "SET", "requirepass", PASSWORD)
    if is_cluster:
        addresses = [f"{HOST}:{node.port}" for node in nodes]
        run(balas, "cluster", "create", *addresses, "--replicas", "1", "--yes", "-a", PASSWORD)
    return nodes[0]


def run_applications(cleanup: ExitStack, source: Server, names: list[str], count: int) -> None:
    environment = os.environ | {"REDIS_URL": f"redis://:{PASSWORD}@{HOST}:{source.port}"}
    environment["NODE_PATH"] = os.environ["BALAS_NODE_MODULES"]
    running = []
    for name in names:
        command = [os.environ["BALAS_PYTHON"], "-B", "recorded_work.py", name, str(count)]
        if name.endswith("bullmq"):
            command = ["node", "recorded_bullmq.js", "server" if name == "bullmq" else "cluster", str(count)]
        log = temporary_folder(cleanup) / "log"
        process = Process(command, CLIENTS, log, environment)
        cleanup.callback(process.kill)
        running.append((name, process, log))
    for name, process, log in running:
        require(process.wait(5 * PATIENCE_SECONDS) == 0, f"{name} has failed: {log.read_text()}")


def compare(cleanup: ExitStack, peer: str, names: list[str], count: int, keep: Path | None) -> bool:
    balas, program = os.environ["BALAS_BIN"], Path(os.environ["BALAS_PEERS"], peer, "bin", PROGRAMS[peer])
    source, folder = start_source(cleanup, balas, program, names[0] in OF_CLUSTER), temporary_folder(cleanup)
    recording, log = keep.absolute() / "-".join([peer, *names]) if keep else folder / "recording", folder / "log"
    seed = [balas, "cli", "-c", "-u", f"redis://default:{PASSWORD}@{HOST}:{source.port}"]
    sessions = "".join(f"SET {{user:{number}}}:session saved EX 1800\n" for number in range(20))
    run(*seed, stdin=sessions.encode())
    command = [balas, "record", f"{HOST}:{source.port}", str(recording), "--for", "1h", "-a", PASSWORD]
    # In production, the source has the scripts before the recording begins.
    run_applications(cleanup, source, [name for name in names if name.endswith("limiters")], 1)
    recorder = Process([*command, "--flush-scripts"], folder, log)
    cleanup.callback(recorder.kill)
    wait_until("the recording has begun", lambda: recorder.poll() is not None or "Recording" in log.read_text())
    run_applications(cleanup, source, names, count)
    recorder.send_signal(signal.SIGINT)
    require(recorder.wait(PATIENCE_SECONDS) == 0, log.read_text())

    replay = subprocess.run([balas, "replay", recording, "--against", program, "--json"], capture_output=True)
    require(replay.stdout, replay.stderr.decode())
    report = json.loads(replay.stdout)
    share = report["compared_calls"] / report["calls"]
    print(f"{peer}, {' '.join(names)}: {report['result']}, covered {share:.1%} of {report['calls']} commands")
    has_passed = replay.returncode == 0 and share >= COVERED_MIN
    print(*(f"  note: {note}\n" for note in report["notes"]), sep="", end="", flush=True)
    if not has_passed:
        print(
            *(f"  {name}: {row}" for name, row in report["commands"].items() if row["equal"] < row["calls"]), sep="\n"
        )
        print(f"  data: {report['data']}")
    return bool(has_passed)


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/compare/replay", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="few jobs, all applications at once, and one cluster")
    parser.add_argument("--jobs", type=int, help="for each application. Default: 300, or 30 with --quick")
    parser.add_argument("--peer", choices=PROGRAMS, action="append", help="only this server")
    parser.add_argument("--keep", type=Path, help="a folder for the recordings")
    arguments = parser.parse_args()
    peers, failures = arguments.peer or list(PROGRAMS), 0
    runs = [(peer, [name]) for peer in peers for name in OF_SERVER + OF_CLUSTER]
    if arguments.quick:
        runs = [*((peer, OF_SERVER) for peer in peers), (peers[-1], OF_CLUSTER)]
    for peer, names in runs:
        with ExitStack() as cleanup:
            failures += not compare(
                cleanup, peer, names, arguments.jobs or (30 if arguments.quick else 300), arguments.keep
            )
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
