"""What a test can do to the nodes, and that nothing of it remains after a reset."""

import socket
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import redis
from balas import BalasError, Cluster, Deployment, Node, SentinelGroup, Server

from harness.waiting import wait_until

LIBRARY = "#!lua name=library\nredis.register_function('one', function() return 1 end)"
# This key is in a slot of the first node.
KEY = "b"


def call(node: Node, *command: str, **options: object) -> Any:
    client: Any = redis.Redis.from_url(node.url, decode_responses=True, **options)
    with client:
        return client.execute_command(*command)


def send(node: Node, line: str) -> socket.socket:
    connection = socket.create_connection((node.host, node.port), timeout=60)
    connection.sendall(f"{line}\r\n".encode())
    return connection


def contents(deployment: Deployment) -> list[object]:
    commands = ["DBSIZE", "FUNCTION LIST", "FT._LIST", "FT.DICTDUMP words", "ACL LIST", "CONFIG GET max*"]
    fields = ["master_port", "blocked_clients", "paused_actions", "keyspace_misses"]
    replies = [call(node, *command.split()) for node in deployment.nodes for command in commands]
    return replies + [list(map(call(node, "INFO").get, fields)) for node in deployment.nodes]


@pytest.mark.parametrize("fixture", ["balas_server", "balas_cluster", "balas_sentinel"])
def test_a_reset_removes_data_and_waiting_clients(fixture: str, request: pytest.FixtureRequest) -> None:
    deployment: Deployment = request.getfixturevalue(fixture)
    master, before = deployment.nodes[0], contents(deployment)
    call(master, "GET", KEY)
    call(master, "SET", KEY, "1")
    call(master, "FUNCTION", "LOAD", LIBRARY)
    with send(master, "BLPOP {b}list 0") as blocked, send(master, "SUBSCRIBE news") as subscriber:
        assert subscriber.recv(100)
        wait_until("the client is blocked", lambda: call(master, "INFO")["blocked_clients"])
        deployment.reset()
        assert blocked.recv(100).startswith(b"-UNBLOCKED")
        assert not subscriber.recv(100)
    assert contents(deployment) == before


def test_an_open_connection_keeps_its_scripts(balas_server: Server) -> None:
    sha = call(balas_server.node, "SCRIPT", "LOAD", "return 1")
    balas_server.reset()
    assert call(balas_server.node, "EVALSHA", sha, "0") == 1


def test_a_data_only_reset_keeps_roles_and_waiting_clients(balas_cluster: Cluster) -> None:
    master = balas_cluster.failover(balas_cluster.nodes[0])
    for key in "abc":
        call(balas_cluster.master_of(key), "SET", key, "1")
    with send(master, "BLPOP {b}list 0") as blocked, send(master, "SUBSCRIBE news") as subscriber:
        assert subscriber.recv(100)
        wait_until("the client is blocked", lambda: call(master, "INFO")["blocked_clients"])
        balas_cluster.reset(data_only=True)
        assert {call(node, "DBSIZE") for node in balas_cluster.nodes} == {0}
        assert call(master, "PUBLISH", "news", "hello") == 1
        call(master, "RPUSH", "{b}list", "item")
        assert b"item" in blocked.recv(100)
    master.kill()
    with pytest.raises(BalasError, match="would keep its keys"):
        balas_cluster.reset(data_only=True)


@pytest.mark.parametrize("first", ["PING", "BLPOP list 0"])
def test_a_reset_waits_for_commands_that_were_sent(balas_server: Server, first: str) -> None:
    with send(balas_server.node, f"{first}\r\n" + "GET b\r\n" * 50_000 + "SET b 1\r\nQUIT") as connection:
        balas_server.reset()
        with suppress(ConnectionResetError):
            connection.makefile("rb").read()
    assert call(balas_server.node, "DBSIZE") == 0


def test_a_data_only_reset_waits_for_commands_that_were_sent(balas_server: Server) -> None:
    with send(balas_server.node, "GET b\r\n" * 50_000 + "SET b 1\r\nQUIT") as connection:
        start = time.monotonic()
        balas_server.reset(data_only=True)
        # The wait is limited, because a shared worker may never become idle.
        has_timed_out = time.monotonic() - start >= 2
        connection.makefile("rb").read()
    assert call(balas_server.node, "DBSIZE") == 0 or has_timed_out


def test_a_reset_undoes_changes_of_files(tmp_path: Path) -> None:
    users = tmp_path / "our users.acl"
    users.write_text("user ada on\n")
    with Server(settings={"aclfile": users, "appendonly": False, "save": ["3600 1", "300 100"]}) as server:
        node, before = server.node, contents(server)
        conf = server.directory / str(node.port) / "redis.conf"
        assert "ada" in call(node, "ACL", "USERS")
        changes: list[Callable[[], object]] = [
            lambda: call(node, "FUNCTION", "LOAD", LIBRARY),
            lambda: (call(node, "ACL", "DELUSER", "ada"), call(node, "ACL", "SAVE")),
            lambda: conf.write_text(conf.read_text() + "maxmemory 5mb\n"),
        ]
        for change in changes:
            server.reset()
            change()
            server.reset()
            node.kill()
            node.restart()
            assert contents(server) == before


def test_a_reset_keeps_a_process_that_has_only_got_data(balas_server: Server) -> None:
    def keeps_process() -> bool:
        pid = balas_server.node.pid()
        call(balas_server.node, "SET", KEY, "1")
        balas_server.reset()
        return balas_server.node.pid() == pid

    # On an overloaded machine, a node can be silent for so long that it is replaced.
    wait_until("a reset keeps the process", keeps_process)


@pytest.mark.parametrize(
    "commands",
    [
        "FT.CREATE index SCHEMA title TEXT; FT.DICTADD words one",
        "ACL SETUSER ada on",
        "CONFIG SET requirepass secret",
        "CONFIG SET maxmemory 1; CONFIG RESETSTAT",
        "CLIENT PAUSE 600000 WRITE",
        "SET b 1; SAVE",
    ],
)
def test_a_reset_undoes_commands(balas_server: Server, commands: str) -> None:
    before = contents(balas_server)
    for command in commands.split(";"):
        call(balas_server.node, *command.split())
    balas_server.reset()
    assert contents(balas_server) == before
    balas_server.node.restart()
    assert contents(balas_server) == before


def test_a_reset_ends_a_script(balas_server: Server) -> None:
    with send(balas_server.node, "EVAL \"redis.log(redis.LOG_WARNING, 'looping') while true do end\" 0"):
        wait_until("the script runs", lambda: "looping" in balas_server.logs())
        balas_server.reset()
    assert call(balas_server.node, "PING")


CHANGES: dict[str, Callable[[Cluster], object]] = {
    "kill": lambda cluster: list(map(Node.kill, cluster.masters())),
    "pause": lambda cluster: cluster.nodes[0].pause(),
    "index": lambda cluster: call(cluster.nodes[0], "FT.CREATE", "index", "SCHEMA", "title", "TEXT"),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_reset_repairs_a_cluster(balas_cluster: Cluster, change: str) -> None:
    before = contents(balas_cluster)
    CHANGES[change](balas_cluster)
    balas_cluster.reset()
    assert contents(balas_cluster) == before


def test_a_key_follows_a_failover_and_its_slot(balas_cluster: Cluster) -> None:
    first, before = balas_cluster.master_of(KEY), contents(balas_cluster)
    (replica,) = balas_cluster.replicas(first)
    call(first, "SET", KEY, "1")
    assert balas_cluster.failover(first) == replica
    assert balas_cluster.replicas(replica) == [first]
    with pytest.raises(BalasError, match="is a replica"):
        balas_cluster.move_slot(KEY, first)
    target = balas_cluster.move_slot(KEY.encode())
    assert target != replica
    assert call(target, "GET", KEY) == "1"
    balas_cluster.reset()
    assert balas_cluster.master_of(KEY) == first
    assert contents(balas_cluster) == before


@pytest.mark.parametrize("stop", [Node.kill, Node.pause])
def test_a_slot_moves_while_a_replica_is_away(balas_cluster: Cluster, stop: Callable[[Node], None]) -> None:
    target = balas_cluster.nodes[1]
    stop(balas_cluster.replicas(target)[0])
    balas_cluster.move_slot(KEY, target)
    assert balas_cluster.master_of(KEY) == target


@pytest.mark.balas_cluster(sync=True)
def test_a_paused_master_returns_as_a_replica(balas_cluster: Cluster) -> None:
    old = balas_cluster.master_of(KEY)
    old.pause()
    assert old.state() == "paused"
    balas_cluster.wait_ready()
    old.resume()
    assert balas_cluster.replicas(balas_cluster.master_of(KEY)) == [old]


def test_sentinels_replace_a_killed_master(balas_sentinel: SentinelGroup) -> None:
    old = balas_sentinel.master()
    call(old, "SET", KEY, "1")
    old.kill()
    balas_sentinel.wait_ready()
    assert call(balas_sentinel.master(), "GET", KEY) == "1"
    assert balas_sentinel.url == balas_sentinel.master().url
    old.restart()
    assert old in balas_sentinel.replicas()
    balas_sentinel.reset()
    assert balas_sentinel.master() == old
    assert balas_sentinel.url == old.url


@pytest.mark.balas_server(password="se@cret", settings={"maxclients": 77})
@pytest.mark.balas_server(tls=True, settings={"save": ""})
def test_a_killed_server_keeps_its_keys_and_options(balas_server: Server) -> None:
    node, ca = balas_server.node, balas_server.ca_file
    call(node, "SET", KEY, "1", ssl_ca_certs=ca)
    node.kill()
    assert (node.state(), node.pid()) == ("stopped", None)
    with pytest.raises(BalasError, match="the server is not running"):
        balas_server.wait_ready(timeout=0)
    node.restart()
    assert call(node, "GET", KEY, ssl_ca_certs=ca) == "1"
    balas_server.reset()
    assert call(node, "INFO", ssl_ca_certs=ca)["maxclients"] == 77


def test_a_reset_brings_the_initial_data_back(balas_session_server: Server) -> None:
    source = balas_session_server
    call(source.node, "SET", KEY, "first")
    call(source.node, "SAVE")
    with Cluster(shards=1, data=source.directory / str(source.port) / "dump.rdb") as cluster:
        master, replica = cluster.nodes
        for _ in range(2):
            assert (call(master, "GET", KEY), call(replica, "DBSIZE")) == ("first", 1)
            call(master, "MSET", KEY, "second", "{b}other", "1")
            cluster.reset()
        assert cluster.failover(master).url == cluster.url == replica.url


@pytest.mark.balas_server(settings={"user": "ada on >secret", "auth-delay-max": 60_000})
def test_a_reset_ends_the_delay_of_wrong_passwords(balas_server: Server) -> None:
    # Without the resets, the last replies would take minutes, and the connection would time out.
    for _ in range(5):
        with send(balas_server.node, "AUTH ada wrong\r\n" * 10 + "QUIT") as connection:
            assert connection.makefile("rb").read().count(b"WRONGPASS") == 10
        balas_server.reset()


def test_a_line_of_a_file_that_is_not_used_is_a_warning(tmp_path: Path) -> None:
    (tmp_path / "redis.conf").write_text("maxclients 77\ndaemonize yes\n")
    with pytest.warns(match="line 2: 'daemonize' is not used"), Server(config=tmp_path / "redis.conf") as server:
        assert call(server.node, "INFO")["maxclients"] == 77


def test_a_fixture_can_change_the_url_until_the_reset(balas_server: Server) -> None:
    balas_server.url += "/1"
    balas_server.reset()
    assert balas_server.url == balas_server.node.url


def test_invalid_options_are_explained() -> None:
    with pytest.raises(BalasError, match="maxmemory"):
        Server(settings={"maxmemory": "much"})
    with pytest.raises(BalasError, match="requires Sentinels"):
        Server(settings={"sentinel parallel-syncs mymaster": 2})
    with pytest.raises(BalasError, match="must be odd"):
        SentinelGroup(sentinels=2)
