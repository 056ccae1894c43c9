"""`advance_time` moves the clock that data sees, and no other."""

import shutil
import time
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest
import redis
from balas import BalasError, Cluster, Deployment, Node, Server
from test_nodes import KEY, call, send
from test_programs import run

from harness.waiting import wait_until

HOUR = 3600
YEAR = 365 * 24 * HOUR
ONCE_PER_HOUR = """
local now = tonumber(redis.call('TIME')[1])
if now < tonumber(redis.call('GET', KEYS[1]) or 0) then return 0 end
redis.call('SET', KEYS[1], now + 3600)
return 1
"""


def hours_ahead(unix_seconds: float) -> int:
    return round((unix_seconds - time.time()) / HOUR)


def clocks(deployment: Deployment) -> set[int]:
    return {hours_ahead(call(node, "TIME")[0]) for node in deployment.nodes}


def test_a_ttl_a_rate_limiter_and_a_pending_entry(balas_cluster: Cluster) -> None:
    client: Any = redis.RedisCluster(balas_cluster.host, balas_cluster.port, decode_responses=True)
    client.set("session", "ada", ex=HOUR)
    assert client.eval(ONCE_PER_HOUR, 1, "limit") == 1
    job = client.xadd("jobs", {"n": 1})
    client.xgroup_create("jobs", "workers", 0)
    client.xreadgroup("workers", "first", {"jobs": ">"})

    steps: list[object] = [("ada", 0, []), (None, 1, [job])]
    for expected in steps:
        balas_cluster.advance_time(timedelta(minutes=30))
        claimed = client.xautoclaim("jobs", "workers", "second", HOUR * 1000, justid=True)
        assert (client.get("session"), client.eval(ONCE_PER_HOUR, 1, "limit"), claimed) == expected
    assert hours_ahead(int(client.xadd("jobs", {"n": 2}).split("-")[0]) / 1000) == 1
    client.close()


@pytest.mark.parametrize(
    "fixture",
    ["balas_cluster", pytest.param("balas_cluster", marks=pytest.mark.balas_cluster(sync=True)), "balas_sentinel"],
)
def test_a_year_expires_keys_on_all_nodes_and_changes_no_role(fixture: str, request: pytest.FixtureRequest) -> None:
    deployment: Deployment = request.getfixturevalue(fixture)
    masters = deployment.masters()
    call(masters[0], "SET", KEY, "1", "EX", str(YEAR))
    deployment.advance_time(YEAR)
    assert {call(node, "DBSIZE") for node in deployment.nodes} == {0}
    assert clocks(deployment) == {YEAR // HOUR}
    # Each node checks its timeouts at least once per second.
    call(masters[0], "BLPOP", KEY, "1.2")
    deployment.wait_ready()
    assert deployment.masters() == masters
    deployment.reset()
    assert clocks(deployment) == {0}


@pytest.mark.balas_server(settings={"notify-keyspace-events": "Exh", "io-threads": 2, "hz": 1})
def test_rare_expired_keys_and_fields_are_found_and_published(balas_server: Server) -> None:
    node = balas_server.node
    fill = "for n = 1, 5000 do redis.call('SET', n, 1, 'EX', n % 1000 == 0 and 3600 or 9000) end"
    call(node, "EVAL", fill, "0", db=3)
    call(node, "FT.CREATE", "index", "SCHEMA", "title", "TEXT")
    call(node, "HSET", "post", "title", "hello", "author", "ada")
    call(node, "HEXPIRE", "post", str(HOUR), "FIELDS", "1", "title")
    assert call(node, "FT.SEARCH", "index", "hello", "NOCONTENT", protocol=2) == [1, "post"]
    with send(node, "SUBSCRIBE __keyevent@3__:expired __keyevent@0__:hexpired") as subscriber:
        assert subscriber.recv(1000)
        balas_server.advance_time(HOUR)
        subscriber.sendall(b"QUIT\r\n")
        assert subscriber.makefile("rb").read().count(b"message") == 6
    assert call(node, "DBSIZE", db=3) == 4995
    assert call(node, "OBJECT", "IDLETIME", "1", db=3) >= HOUR
    assert call(node, "FT.SEARCH", "index", "hello", "NOCONTENT", protocol=2) == [0]


@pytest.mark.balas_server(settings={"timeout": HOUR, "save": "3600 1", "slowlog-log-slower-than": 0})
def test_connections_and_save_points_keep_real_time(balas_server: Server) -> None:
    node = balas_server.node
    with send(node, "SET b 1") as idle, send(node, "BLPOP list 3600") as blocked:
        assert idle.recv(100) == b"+OK\r\n"
        wait_until("the client is blocked", lambda: call(node, "INFO")["blocked_clients"])
        balas_server.advance_time(YEAR)
        # Idle clients and save points are checked once per second.
        assert call(node, "BLPOP", "other", "1.2") is None
        idle.sendall(b"RPUSH list item\r\n")
        assert b"item" in blocked.recv(100)
    info = call(node, "INFO")
    assert (info["uptime_in_days"], info["rdb_saves"]) == (0, 0)
    assert call(node, "CLIENT INFO")["age"] < HOUR
    assert hours_ahead(call(node, "SLOWLOG", "GET", "1")[0][1]) == 0


@pytest.mark.parametrize(
    ("leave", "come_back", "has_aof"),
    [(Node.kill, Node.restart, True), (Node.kill, Node.restart, False), (Node.pause, Node.resume, True)],
)
def test_an_absent_node_catches_up(
    leave: Callable[[Node], None], come_back: Callable[[Node], None], has_aof: bool
) -> None:
    with Server(settings={"appendonly": has_aof}) as server:
        server.advance_time(HOUR)
        call(server.node, "SET", "short", "1", "EX", str(HOUR))
        call(server.node, "SET", "long", "1", "EX", str(3 * HOUR))
        call(server.node, "SAVE")
        leave(server.node)
        server.advance_time(HOUR)
        come_back(server.node)
        assert (call(server.node, "DBSIZE"), clocks(server)) == (1, {2})
        assert HOUR < call(server.node, "TTL", "long") <= 2 * HOUR
        server.reset()
        server.advance_time(HOUR)
        assert clocks(server) == {1}


@pytest.mark.balas_cluster(settings={"hz": 1})
def test_keys_that_expire_during_a_failover_are_gone_when_it_ends(balas_cluster: Cluster) -> None:
    master = balas_cluster.master_of(KEY)
    call(master, "SET", KEY, "1", "EX", str(HOUR))
    master.kill()
    balas_cluster.advance_time(HOUR)
    balas_cluster.wait_ready()
    assert call(balas_cluster.master_of(KEY), "DBSIZE") == 0


def test_diff_follows_the_advanced_clock(balas_server: Server, tmp_path: Path) -> None:
    call(balas_server.node, "SET", "lasting", "1")
    call(balas_server.node, "SET", KEY, "1", "EX", str(HOUR))
    run("balas", "backup", balas_server.url, tmp_path / "saved")
    balas_server.advance_time(2 * HOUR)
    assert "are equal" in run("balas", "diff", balas_server.url, tmp_path / "saved")


def test_client_pause_only_hides_expired_keys(balas_server: Server) -> None:
    node = balas_server.node
    call(node, "SET", KEY, "1", "EX", str(HOUR))
    call(node, "CLIENT", "PAUSE", "600000", "WRITE")
    balas_server.advance_time(HOUR)
    assert (call(node, "GET", KEY), call(node, "DBSIZE")) == (None, 1)
    call(node, "CLIENT", "UNPAUSE")
    balas_server.advance_time(0)
    assert call(node, "DBSIZE") == 0


def test_amounts_are_checked_and_rounded(balas_server: Server) -> None:
    balas_server.advance_time(1.2346)
    assert "is 1235 ms ahead" in balas_server.logs()
    assert call(balas_server.node, "INFO")["test_clock_offset_ms"] == 1235
    balas_server.advance_time(99 * YEAR)
    for seconds, reason in (-1, "backward"), (2 * YEAR, "100 years"), (1e30, "100 years"), (float("nan"), "finite"):
        with pytest.raises(BalasError, match=reason):
            balas_server.advance_time(seconds)
    assert clocks(balas_server) == {99 * YEAR // HOUR}


def test_another_server_ignores_the_clock_files(balas_server: Server, tmp_path: Path) -> None:
    balas_server.advance_time(YEAR)
    call(balas_server.node, "CONFIG", "REWRITE")
    balas_server.node.kill()
    shutil.copytree(balas_server.directory, tmp_path, dirs_exist_ok=True)
    run("balas", "cluster", "up", "--standalone", "--detach", "--dir", tmp_path)
    try:
        assert clocks(balas_server) == {0}
        assert "test_clock_offset_ms" not in call(balas_server.node, "INFO")
    finally:
        run("balas", "cluster", "down", "--dir", tmp_path)


@pytest.mark.balas_server(settings={"notify-keyspace-events": "Exh", "hz": 500})
def test_keys_and_fields_expire_in_deadline_order(balas_server: Server) -> None:
    client: Any = redis.Redis.from_url(balas_server.url, decode_responses=True)
    keys = [f"key:{n}" if n % 3 else f"hash:{n % 4}" for n in range(3000)]
    with client, client.pubsub() as events, client.pipeline() as transaction:
        events.psubscribe("__keyevent@*expired")
        assert events.get_message(timeout=60)
        for n, key in enumerate(keys):
            transaction.select(n % 2).hset(key, str(n), 1)
            if key.startswith("hash"):
                transaction.hexpire(key, HOUR + n, str(n))
            else:
                transaction.expire(key, HOUR + n)
        transaction.execute()
        balas_server.advance_time(YEAR)
        assert [events.get_message(timeout=60)["data"] for _ in keys] == keys


def test_a_start_time_keeps_old_seed_data_alive(tmp_path: Path) -> None:
    start = datetime(2024, 3, 1, tzinfo=timezone.utc)
    with Server(start_time=start.timestamp()) as server:
        assert "test clock is enabled" in server.logs()
        call(server.node, "SET", KEY, "1", "EXAT", str(int(start.timestamp()) + 3 * HOUR))
        run("balas", "backup", server.url, tmp_path / "seed")
    with Cluster(shards=1, replicas=1, start_time=start.replace(tzinfo=None), data=tmp_path / "seed") as cluster:

        def hours_left() -> int:
            return round(int(call(cluster.master_of(KEY), "TTL", KEY)) / HOUR)

        assert hours_left() == 3
        cluster.advance_time(HOUR)
        cluster.reset()
        assert hours_left() == 3
        cluster.advance_time(HOUR)
        call(cluster.master_of(KEY), "DEL", KEY)
        cluster.reset(data_only=True)
        assert hours_left() == 2
        cluster.nodes[0].restart()
        assert hours_left() == 2
        cluster.reset()
        assert hours_left() == 3


@pytest.mark.parametrize("seconds", [-1, 1.7e12, float("nan")])
def test_an_invalid_start_time_is_refused(seconds: float) -> None:
    with pytest.raises(BalasError, match="Unix time in seconds"):
        Server(start_time=seconds)
