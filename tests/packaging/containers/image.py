"""What users of the official Redis image rely on."""

import itertools
from functools import partial

from harness.containers import Engine, expect, step
from harness.waiting import wait_until

ROLES = ["server", "sentinel", "cli", "benchmark", "check-rdb", "check-aof"]
TOOLS = ["awk", "getent", "grep", "hostname", "nc", "nslookup", "ps", "sed", "sleep", "timeout", "wget"]


class Image:
    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.network = f"{engine.prefix}-image"
        self._numbers = itertools.count()

    def new_name(self) -> str:
        return f"{self.network}-{next(self._numbers)}"

    def once(self, options: list[str], *command: str) -> str:
        return self.engine.run("run", "--rm", "--network", self.network, *options, self.engine.image, *command)

    def volume(self, script: str, path: str = "/data") -> list[str]:
        """Returns the option for a new volume, which root has filled with this script."""
        option = ["--volume", f"{self.new_name()}:{path}"]
        self.once(option, "sh", "-ec", script)
        return option

    def start(self, options: list[str], *command: str, port: int = 6379) -> str:
        name = self.new_name()
        self.engine.run("run", "-d", "--name", name, "--network", self.network, *options, self.engine.image, *command)
        wait_until("the server answers", lambda: self.shell(name, f"redis-cli -p {port} ping") == "PONG")
        return name

    def shell(self, container: str, script: str) -> str:
        return self.engine.run("exec", container, "sh", "-ec", script)

    def expect_user(self, container: str, uid: int) -> None:
        expect("the user of process 1", self.shell(container, "awk '/^Uid/ {print $2}' /proc/1/status"), str(uid))

    def defaults(self) -> None:
        server = self.start([])
        self.expect_user(server, 999)
        expect("a write from another container", self.once([], "redis-cli", "-h", server, "set", "k", "v"), "OK")
        self.engine.stop(server)
        self.engine.run("start", server)
        wait_until("the key is back", lambda: self.shell(server, "redis-cli get k") == "v")
        expect("the saved file", self.shell(server, "stat -c '%u:%g %a' /data/dump.rdb"), "999:1000 600")

    def first_argument(self) -> None:
        self.expect_user(self.start([], "--port", "7000", port=7000), 999)
        volume = self.volume("printf 'port 7001\\nprotected-mode yes\\n' >my.conf")
        server = self.start(volume, "my.conf", port=7001)
        reply = self.once([], "sh", "-c", f"redis-cli -h {server} -p 7001 ping 2>&1 || true")
        expect("the reply in protected mode", reply.split()[0], "DENIED")
        expect("the user of other commands", self.once([], "id", "-u"), "0")

    def without_entry_point(self) -> None:
        server = self.start(["--entrypoint", "redis-server"], "--appendonly", "yes")
        expect("PING from another container", self.once([], "redis-cli", "-h", server, "ping"), "PONG")

    def existing_volumes(self) -> None:
        fill = (
            "redis-server --appendonly yes --save '' & until redis-cli set k v | grep -q OK; do sleep 0.1; done; "
            "redis-cli shutdown; wait"
        )
        # These are the owners with the Debian image, with the Alpine image, and after `docker cp`.
        for owner in ["999:999", "999:1000", "0:0"]:
            volume = self.volume(f"{fill}; chown -R {owner} .; chmod 700 .")
            server = self.start(volume, "redis-server", "--appendonly", "yes")
            self.expect_user(server, 999)
            expect(f"the data of {owner}", self.shell(server, "redis-cli get k; redis-cli save"), "v\nOK")

    def restricted(self) -> None:
        volume = self.volume("touch keep; chown -R 4321 .")
        limits = ["--user", "4321", "--read-only", "--cap-drop", "ALL", "--security-opt", "no-new-privileges"]
        server = self.start(volume + limits, "--appendonly", "yes")
        self.expect_user(server, 4321)
        expect("SAVE", self.shell(server, "redis-cli save"), "OK")
        self.expect_user(self.start(["--read-only"]), 999)

    def root_without_capabilities(self) -> None:
        limits = ["--cap-drop", "ALL", "--read-only"]
        # With CHOWN alone, root could give its files away, but not follow them.
        for options in [limits, [*limits, "--cap-add", "CHOWN"]]:
            server = self.start(options, "--appendonly", "yes")
            self.expect_user(server, 0)
            expect("SET and SAVE", self.shell(server, "redis-cli set k v; redis-cli save"), "OK\nOK")
            self.engine.stop(server)
            self.engine.run("start", server)
            wait_until("the key is back", partial(self.shell, server, "redis-cli get k | grep -x v"))
        self.expect_user(self.start([*limits, "--cap-add", "SETUID", "--cap-add", "SETGID"]), 999)

    def files_that_root_cannot_read(self) -> None:
        for saved in ["--appendonly no", "--appendonly yes"]:
            fill = f"redis-server {saved} & until redis-cli set k v | grep -q OK; do sleep 0.1; done"
            volume = self.volume(f"{fill}; redis-cli shutdown; wait; chown -R redis .")
            script = f"timeout 60 docker-entrypoint.sh {saved} 2>&1; echo exit $?"
            output = self.once([*volume, "--cap-drop", "ALL"], "sh", "-c", script)
            expect("the advice", "Start the container as the user redis" in output, True)
            expect("the end of the server", output.splitlines()[-1], "exit 1")
            server = self.start([*volume, "--cap-drop", "ALL", "--user", "redis"], *saved.split())
            expect("the key", self.shell(server, "redis-cli get k"), "v")

    def read_only_mount(self) -> None:
        option, mount = self.volume("echo 'port 7002' >/data/conf/redis.conf; chmod a+r /data/conf/*", "/data/conf")
        self.expect_user(self.start([option, f"{mount}:ro"], "conf/redis.conf", port=7002), 999)

    def sentinel_with_file_of_root(self) -> None:
        volume = self.volume("echo 'sentinel monitor mymaster 127.0.0.1 6379 2' >/conf/sentinel.conf", "/conf")
        sentinel = self.start(volume, "redis-sentinel", "/conf/sentinel.conf", port=26379)
        expect("its ID in the file", self.shell(sentinel, "grep -c 'sentinel myid' /conf/sentinel.conf"), "1")
        self.engine.stop(sentinel)

    def programs(self) -> None:
        server = self.start([])
        names = [f"{family}-{role}" for family in ["redis", "valkey"] for role in ROLES]
        targets = self.shell(server, f'for name in {" ".join(names)}; do realpath "$(which $name)"; done')
        expect("the programs of Redis", targets.split(), ["/usr/local/bin/balas"] * len(names))
        self.shell(server, f"which {' '.join(TOOLS)}; nc -z 127.0.0.1 6379; [[ a == a ]]; getent hosts {server}")
        expect("PING through nc", self.shell(server, "echo ping | timeout 10 nc 127.0.0.1 6379"), "+PONG")
        self.shell(server, "valkey-cli save; redis-check-rdb dump.rdb; redis-benchmark -n 100 -t incr")
        expect("the counter of the benchmark", self.shell(server, "redis-cli exists counter:__rand_int__"), "1")


def test(engine: Engine) -> None:
    image = Image(engine)
    for name, action in [
        ("without arguments, a server runs as `redis`, accepts others, and saves at SIGTERM", image.defaults),
        ("an option or a configuration file as the first argument", image.first_argument),
        ("a server that is started without the entry point", image.without_entry_point),
        ("existing volumes", image.existing_volumes),
        ("another user, no capabilities, a read-only file system", image.restricted),
        ("root without capabilities", image.root_without_capabilities),
        ("root without capabilities, and the files of `redis`", image.files_that_root_cannot_read),
        ("a read-only mount in /data", image.read_only_mount),
        ("a Sentinel whose file belongs to root", image.sentinel_with_file_of_root),
        ("the names of Redis' programs, and the tools of scripts", image.programs),
    ]:
        with engine.cleanup(), step(name):
            engine.run("network", "create", image.network)
            action()
