"""Lets a build of Balas write tests/old_releases/NAME. Never change its files afterwards, nor writes.txt.

It needs redis-cli, and the right to create a network of its own, in which the usual ports are free.
"""

import argparse
import os
import re
import shlex
import shutil
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from harness.process import UNSHARE, run
from harness.server import Server
from harness.waiting import Failure, wait_until

HERE = Path(__file__).resolve().parent
WRITES = (HERE / "writes.txt").read_bytes()
# The results of these commands differ between Redis' and Valkey's JSON modules.
JSON_WRITES = b"""JSON.SET events $ [1,2,3,4,5]
JSON.ARRTRIM events $ -3 -1
JSON.SET session $ 1
PEXPIREAT session 7258118400000
JSON.SET session $ 2
JSON.SET cart $ [1]
JSON.DEL cart $[0]
"""
JSON_READS = ["JSON.GET events", "JSON.GET session", "PEXPIRETIME session", "EXISTS cart", "DBSIZE"]
# For each of the types and stream features of Redis 8: the writes, and a read with a reply of one line.
REDIS_8_VALUES = [
    (["ARSET {0}array 0 1 text", "ARSET {0}array 1000000 2.5"], "ARGET {0}array 1000000"),
    (["CF.ADD {0}cuckoo ada", "CF.ADD {0}cuckoo ada"], "CF.COUNT {0}cuckoo ada"),
    (["CMS.INITBYDIM {0}count-min 20 3", "CMS.INCRBY {0}count-min ada 7"], "CMS.QUERY {0}count-min ada"),
    (["TOPK.RESERVE {0}top 1", "TOPK.ADD {0}top ada bob ada ada"], "TOPK.LIST {0}top"),
    (["TDIGEST.CREATE {0}digest", "TDIGEST.ADD {0}digest 12 15 11 240"], "TDIGEST.QUANTILE {0}digest 0.5"),
    (
        ["VADD {0}vectors VALUES 2 1 0 east", "VADD {0}vectors VALUES 2 0 1 north"],
        "VSIM {0}vectors VALUES 2 1 9 COUNT 1",
    ),
    (["VADD {0}floats VALUES 2 1 0 east NOQUANT SETATTR [1]"], "VGETATTR {0}floats east"),
    (
        [
            "TS.CREATE {0}series LABELS name {0}",
            "TS.CREATE {0}sums",
            "TS.CREATERULE {0}series {0}sums AGGREGATION sum 10",
            "TS.MADD {0}series 1 1.5 {0}series 2 2 {0}series 11 4",
        ],
        "EVAL return(redis.call(unpack(ARGV))[2]) 0 TS.GET {0}sums",
    ),
    ([], "TS.QUERYINDEX name={0}"),
    (
        ["XADD {0}stream IDMP producer first * name ada", "XCFGSET {0}stream IDMP-DURATION 777"],
        "EVAL return(redis.call(unpack(ARGV))[16]) 0 XINFO STREAM {0}stream",
    ),
]
KILLED_SERVERS = {
    "valkey-9": ["rdb-dialect valkey-9"],
    "valkey-9-identity": ["rdb-dialect valkey-9", "server-identity valkey"],
    "valkey-9-dump": ["server-identity valkey"],
    "redis-7.4": ["rdb-dialect redis-7.4"],
    "identity": ["server-identity valkey"],
    "no-preamble": ["aof-use-rdb-preamble no", "aof-timestamp-enabled yes"],
    "no-preamble-identity": ["aof-use-rdb-preamble no", "server-identity valkey"],
}


def cli(words: str, stdin: bytes = b"") -> str:
    return run("redis-cli", "-e", *shlex.split(words), stdin=stdin)


def wait_for(text: str, words: str) -> None:
    wait_until(f"the reply to `{words}` has {text}", lambda: text in cli(words))


class Group(ExitStack):
    """Servers that shut down or are killed at the end of a `with` block, the last one first."""

    def __init__(self, balas: Path) -> None:
        super().__init__()
        self.balas = balas

    def start(self, file: str, port: int, *lines: str, is_killed: bool = False) -> None:
        config = Path(file)
        config.parent.mkdir(parents=True, exist_ok=True)
        config.write_text("\n".join(["# A comment of the user", f"port {port}", *lines, ""]))
        server = Server(self, self.balas, config, port, *(["--sentinel"] if config.stem == "sentinel" else []))
        if not is_killed:
            self.callback(server.process.wait)
            self.callback(cli, f"-p {port} shutdown")


def server(group: Group) -> None:
    """Database 0 is in the base of the AOF, and database 1 in its increment. The dump has both."""
    Path("server").mkdir(exist_ok=True)
    Path("server/users.acl").touch()
    group.start("server/redis.conf", 6379, "appendonly yes", "aclfile users.acl", "list-max-listpack-size 4")
    for db in (0, 1):
        cli(f"-n {db}", WRITES)
        cli(f"-n {db} hset session token x name ada")
        cli(f"-n {db} hpexpireat session 7258118400002 fields 1 token")
        code = f"redis.register_function('function{db}', function() return {db} end)"
        cli(f'function load "#!lua name=library{db}\n{code}"')
        if db == 0:
            cli("bgrewriteaof")
            wait_for("aof_rewrite_in_progress:0", "info persistence")
    cli("acl setuser reader on >secret ~string &news -@all +get '(~counter +incr)'")
    cli("acl save")
    cli("config set maxmemory 100mb maxmemory-policy allkeys-lfu save '60 5' masterauth 'two words'")
    cli("config set notify-keyspace-events Ex")
    cli("config rewrite")
    Path("commands.txt").write_text("\n".join(sorted(cli("command list").splitlines())) + "\n")
    Path("directives.txt").write_text("\n".join(sorted(cli("config get *").splitlines()[::2])) + "\n")


def cluster(group: Group) -> None:
    """Two masters and a replica of the first. They authenticate each other if the build can."""
    lines, ports = ["cluster-enabled yes", "appendonly yes", "repl-diskless-sync-delay 0"], (7000, 7001, 7002)
    with suppress(Failure), ExitStack() as probe:
        Server.temporary(probe, group.balas, ["cluster-secret x"])
        lines.append("cluster-secret a-secret-for-tests")
    for port in ports:
        group.start(f"cluster/{port}/redis.conf", port, *lines)
    cli("-p 7000 cluster addslotsrange 0 8191")
    cli("-p 7001 cluster addslotsrange 8192 16383")
    for port in ports[1:]:
        cli(f"-p 7000 cluster meet 127.0.0.1 {port}")
    wait_for("OK", f"-p 7002 cluster replicate {cli('-p 7000 cluster myid')}")
    for port in ports:
        wait_for("cluster_state:ok", f"-p {port} cluster info")
        wait_for("slave", f"-p {port} cluster nodes")
    wait_for("master_link_status:up", "-p 7002 info")
    cli("-c -p 7000", WRITES)
    wait_for(re.findall(r"master_repl_offset:\d+", cli("-p 7000 info"))[0], "-p 7002 info")


def sentinel(group: Group) -> None:
    """The file of a Sentinel that knows another one, after a failover from 6379 to 6380."""
    if "sentinel.conf" not in run("sh", "-c", '"$0" --help 2>&1 || true', str(group.balas)):
        return
    group.callback(shutil.rmtree, "others")
    group.start("others/master/redis.conf", 6379, "repl-diskless-sync-delay 0")
    group.start("others/replica/redis.conf", 6380, "replicaof 127.0.0.1 6379")
    wait_for("master_link_status:up", "-p 6380 info")
    lines = ["sentinel monitor mymaster 127.0.0.1 6379 2", "sentinel down-after-milliseconds mymaster 4000"]
    group.start("sentinel/sentinel.conf", 26379, *lines)
    group.start("others/sentinel.conf", 26380, *lines)
    wait_for("26380", "-p 26379 sentinel sentinels mymaster")
    wait_for("OK", "-p 26379 sentinel failover mymaster")
    wait_for("127.0.0.1:6379", "-p 26379 sentinel replicas mymaster")


def modules(group: Group) -> None:
    """JSON, Bloom filters and indexes in the base of the AOF, in its increment, in the dump and in a backup."""
    group.start("modules/redis.conf", 6379, "appendonly yes")
    for name in ("base", "increment"):
        cli(f"ft.create {name} on json prefix 1 {name}: schema $.name as name tag")
        cli(f"""json.set {name}:1 $ '{{"name":"ada","years":[1815,1852.5]}}'""")
        cli(f"bf.add {name}-filter ada")
        if name == "base":
            cli("bgrewriteaof")
            wait_for("aof_rewrite_in_progress:0", "info persistence")
    run(str(group.balas), "backup", "127.0.0.1:6379", "modules/backup")


def record_replies(name: str, port: int, reads: list[str]) -> None:
    replies = [f"{line} => {cli(f'-p {port} {line}').strip()}\n" for line in reads]
    Path(f"killed/{name}/replies.txt").write_text("".join(replies))


def killed_with_dictionaries(group: Group, port: int) -> None:
    """The AOF has one compression dictionary in its base, and another in its increment."""
    lines = ["appendonly yes", "appendfsync always", "value-compression yes"]
    group.start("killed/dictionaries/redis.conf", port, *lines, is_killed=True)
    for name in ("base", "increment"):
        text = f"a-string-in-the-{name}," * 10
        writes = [f"RESTORE-STATE CLAIM {name} 0", f'RESTORE-STATE DICTIONARY "\\x00{text}"', f"SET {name} {text}"]
        cli(f"-p {port}", "\n".join([*writes, ""]).encode())
        if name == "base":
            cli(f"-p {port} bgrewriteaof")
            wait_for("aof_rewrite_in_progress:0", f"-p {port} info persistence")
    record_replies("dictionaries", port, ["GET base", "GET increment"])


def killed_with_redis_8_types(group: Group, name: str, port: int, *lines: str) -> None:
    """Each value is in the base of the AOF, and under another name in its increment."""
    group.start(f"killed/{name}/redis.conf", port, "appendonly yes", "appendfsync always", *lines, is_killed=True)
    prefixes = ("base-", "increment-")
    for prefix in prefixes:
        for writes, _ in REDIS_8_VALUES:
            for write in writes:
                cli(f"-p {port} {write.format(prefix)}")
        if prefix == prefixes[0]:
            cli(f"-p {port} bgrewriteaof")
            wait_for("aof_rewrite_in_progress:0", f"-p {port} info persistence")
    record_replies(name, port, [read.format(prefix) for prefix in prefixes for _, read in REDIS_8_VALUES])


def killed_without_settings(group: Group, port: int) -> None:
    """The AOF is newer than the dump. It has a late sample and a projection, whose results depend on their writer."""
    group.start("killed/defaults/redis.conf", port, is_killed=True)
    writes = [
        "SET version saved",
        "SAVE",
        "SET version logged",
        "TS.CREATE series RETENTION 10",
        "TS.CREATE sums",
        "TS.CREATERULE series sums AGGREGATION sum 100",
        "TS.MADD series 1 1000 series 95 1 series 101 1 series 96 4",
        f"VADD projected REDUCE 1 VALUES 384 {' '.join(map(str, range(384)))} member NOQUANT",
    ]
    cli(f"-p {port}", "\n".join([*writes, ""]).encode())
    reads = ["GET version", "EVAL return(redis.call(unpack(ARGV))[2]) 0 TS.GET sums", "VEMB projected member"]
    record_replies("defaults", port, reads)


def killed(group: Group) -> None:
    """Servers with other settings, killed while they run. replies.txt has what each one last served."""
    with Group(group.balas) as earlier:
        earlier.start("killed/valkey-9-dump/redis.conf", 6379, "rdb-dialect valkey-9")
        cli("set from-dump 1")
    for port, (name, lines) in enumerate(KILLED_SERVERS.items(), 6379):
        group.start(f"killed/{name}/redis.conf", port, "appendonly yes", "appendfsync always", *lines, is_killed=True)
        cli(f"-p {port}", JSON_WRITES)
        record_replies(name, port, JSON_READS)
    port = 6379 + len(KILLED_SERVERS)
    killed_with_dictionaries(group, port)
    killed_with_redis_8_types(group, "types", port + 1)
    killed_with_redis_8_types(group, "types-no-preamble", port + 2, "aof-use-rdb-preamble no")
    killed_without_settings(group, port + 3)


def shared_directory(balas: Path, name: str, is_killed: bool, configs: dict[int, list[str]]) -> None:
    """Each server has saved one key, and has then written its port to `owner`."""
    with Group(balas) as group:
        for port, lines in configs.items():
            group.start(f"directories/{name}/{port}.conf", port, *lines, is_killed=is_killed)
        for port in configs:
            cli(f"-p {port} set first 1")
            if "unsaved" not in name:
                cli(f"-p {port} save")
            cli(f"-p {port} set owner {port}")


def overlapping_runs(balas: Path, name: str, *lines: str) -> None:
    """Two runs with one port are killed. The second has the last write, which only the files' times show."""
    folder = Path("directories", name)
    with Group(balas) as group:
        group.start(f"{folder}/6379.conf", 6379, "bind 127.0.0.1", *lines, is_killed=True)
        cli("config set bind 127.0.0.2")
        group.start(f"{folder}/6379.conf", 6379, "bind 127.0.0.1", *lines, is_killed=True)
        cli("set first 1")
        record = folder / "appendonly-2.aof.current"
        wait_until("the second run has recorded its write", lambda: "idle" not in record.read_text())
        cli("-h 127.0.0.2 set owner the-earlier-run")
        time.sleep(0.05)
        cli("set owner 6379")
    times = [f"{path.stat().st_mtime_ns} {path.relative_to(folder)}\n" for path in sorted(folder.rglob("*"))]
    (folder / "times.txt").write_text("".join(times))


def directories(group: Group) -> None:
    """Servers without persistence settings, and servers that share a directory. Each has the file PORT.conf."""
    layouts: dict[str, dict[int, list[str]]] = {
        "alone": {6379: []},
        "alone-unsaved": {6379: []},
        "two-dumps": {6379: [], 6380: ["dbfilename other.rdb"]},
        "one-dump": {6379: [], 6380: []},
        "two-aofs": {6379: ["appendonly yes"], 6380: ["appendonly yes"]},
    }
    for name, configs in layouts.items():
        shared_directory(group.balas, f"{name}-stopped", False, configs)
        shared_directory(group.balas, f"{name}-killed", True, configs)
    overlapping_runs(group.balas, "overlapping")
    overlapping_runs(group.balas, "overlapping-aofs", "appendonly yes")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="tests/old_releases/make", description=__doc__)
    parser.add_argument("balas", type=lambda path: Path(path).resolve())
    parser.add_argument("name")
    parts = {write.__name__: write for write in (server, cluster, sentinel, modules, killed, directories)}
    parser.add_argument("--only", choices=parts, help="add this part to an existing folder")
    options = parser.parse_args()
    if os.getpid() != 1:
        os.execvp(UNSHARE[0], [*UNSHARE, sys.executable, "-B", *sys.argv])
    run("ip", "link", "set", "lo", "up")
    (HERE / options.name / (options.only or "")).mkdir()
    os.chdir(HERE / options.name)
    for write in [parts[options.only]] if options.only else parts.values():
        with Group(options.balas) as servers:
            write(servers)
    # Rewritten files have absolute paths.
    for path in Path().rglob("*.conf"):
        path.write_text(re.sub(r"(?m)^dir .*", 'dir "."', path.read_text()))
