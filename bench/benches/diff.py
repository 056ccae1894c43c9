"""Measures the time and the memory of `balas diff` against `balas restore`, and checks what it finds.

The keys are strings of 32 bytes. Each tenth key is a hash instead, and each tenth has a TTL.

It restores the backup of one server into another, and plants one difference of each kind. It compares servers, backups,
and a master with its replica under writes, and fails unless the tool finds exactly the planted differences.
"""

import argparse
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

import balas
import redis

FILL = """for n = ARGV[1], ARGV[2] do
    local key, text = string.format('key:%012d', n), redis.sha1hex(n):sub(1, 32)
    if n % 10 == 0 then redis.call('HSET', key, 'name', text, 'n', n) else redis.call('SET', key, text) end
    if n % 10 == 1 then redis.call('EXPIRE', key, 100000) end
end"""
BATCH = 50_000
LIBRARY = "#!lua name=planted\nredis.register_function('f', function() return 1 end)"
# For each kind of difference: the commands before the backup, and the one that is run on B afterwards.
PLANTED = {
    "only_in_a": (["SET gone 1"], "DEL gone"),
    "only_in_b": ([], "SET extra 1"),
    "type": (["SADD type a"], "SET type a"),
    "value": (["RPUSH value a b"], "LSET value 1 c"),
    "ttl": (["SET ttl 1 EX 100000"], "EXPIRE ttl 200000"),
    "field_ttl": (["HSET fields a 1"], "HEXPIRE fields 100000 FIELDS 1 a"),
    "stream_groups": (["XGROUP CREATE groups g 0 MKSTREAM"], "XGROUP DESTROY groups g"),
    "stream_counters": (["XGROUP CREATE counters g 0 MKSTREAM"], "XGROUP CREATECONSUMER counters g c"),
    "function": ([], "FUNCTION DELETE planted"),
    "index": (["FT.CREATE index PREFIX 1 doc: SCHEMA a TAG"], "FT.DROPINDEX index"),
}


class Table:
    """Prints a row for each run of the tool."""

    def __init__(self, program: str, keys: int, servers: list[Any]) -> None:
        self._program, self._servers, self._first_seconds = program, servers, 0.0
        print(f"| {keys} keys | seconds | times the restore | CPU seconds: tool | servers | peak memory, MB |")
        print("|---|---|---|---|---|---|")

    def _servers_cpu(self) -> float:
        infos = [server.info("cpu") for server in self._servers]
        return float(sum(info["used_cpu_user"] + info["used_cpu_sys"] for info in infos))

    def run(self, row: str, *arguments: str) -> bytes:
        start, before = time.perf_counter(), self._servers_cpu()
        with subprocess.Popen([self._program, *arguments], stdout=subprocess.PIPE) as tool:
            assert tool.stdout
            output = tool.stdout.read()
            usage = os.wait4(tool.pid, 0)[2]
        seconds, cpu = time.perf_counter() - start, usage.ru_utime + usage.ru_stime
        self._first_seconds = self._first_seconds or seconds
        # The peak is at least the memory of this script, from which the tool is forked.
        cells = [seconds, seconds / self._first_seconds, cpu, self._servers_cpu() - before, usage.ru_maxrss / 1000]
        print(f"| {row} | {' | '.join(f'{cell:.1f}' for cell in cells)} |", flush=True)
        return output

    def diff(self, row: str, a: str, b: str, expected: dict[str, int]) -> None:
        report = json.loads(self.run(row, "diff", a, b, "--json"))
        assert (report["counts"], report["not_compared"]) == (expected, []), report


def connect(server: balas.Server) -> tuple[Any, str]:
    return redis.Redis(server.host, server.port, socket_timeout=None), f"{server.host}:{server.port}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("balas", type=Path, help="the binary")
    parser.add_argument("--servers", type=Path, help="another binary for the servers")
    parser.add_argument("--keys", type=int, default=1_000_000, help="each of two servers has so many")
    args = parser.parse_args()
    program = str(args.balas.resolve())
    servers = os.environ["BALAS_BINARY"] = str((args.servers or args.balas).resolve())
    settings = {"appendonly": "no", "save": ""}
    with (
        balas.Server(settings=settings) as first,
        balas.Server(settings=settings) as second,
        tempfile.TemporaryDirectory() as folder,
    ):
        (a, a_address), (b, b_address) = connect(first), connect(second)
        for start in range(0, args.keys, BATCH):
            a.eval(FILL, 0, start, min(start + BATCH, args.keys) - 1)
        a.function_load(LIBRARY)
        for command in (command for before, _ in PLANTED.values() for command in before):
            a.execute_command(*command.split())
        subprocess.check_output([program, "backup", a_address, f"{folder}/a"])

        table = Table(program, args.keys, [a, b])
        assert b"is complete" in table.run("restore", "restore", f"{folder}/a", b_address)
        table.diff("two equal servers", a_address, b_address, {})
        for _, command in PLANTED.values():
            b.execute_command(*command.split())
        planted = dict.fromkeys(PLANTED, 1)
        table.diff("two servers, one difference of each kind", a_address, b_address, planted)
        table.diff("a backup and a server", f"{folder}/a", b_address, planted)
        table.run("backup --scan", "backup", b_address, f"{folder}/b", "--scan")
        table.diff("two backups", f"{folder}/a", f"{folder}/b", planted)

        b.replicaof(first.host, first.port)
        while b.info("replication")["master_link_status"] != "up":
            time.sleep(0.1)
        load = [servers, "benchmark", "-p", str(first.port), "-c", "4", "--rps", "10000", "-r", str(args.keys), "-l"]
        with subprocess.Popen([*load, "-t", "set", "-n", "1000000000"], stdout=subprocess.DEVNULL) as writer:
            try:
                table.diff("a master and its replica, 10,000 writes per second", a_address, b_address, {})
                assert writer.poll() is None, "the writes have stopped"
            finally:
                writer.kill()


if __name__ == "__main__":
    main()
