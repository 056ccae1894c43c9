"""Unmodified clients use a cluster through port forwarders on random ports, as with Testcontainers."""

import json
import socket
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest
import redis
from balas import Cluster
from test_programs import run

# Each key is in a different shard.
KEYS = ["a", "b", "c"]


class Forwarder:
    """Reserves a random port, which refuses connections until `start`."""

    def __init__(self, target: int) -> None:
        self.target = target
        self.listener = socket.socket()
        self.listener.bind(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]

    def start(self) -> None:
        self.listener.listen()
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self) -> None:
        with self.listener, suppress(OSError):
            self.listener.shutdown(socket.SHUT_RDWR)

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.forward, args=[self.listener.accept()[0]], daemon=True).start()

    def forward(self, client: socket.socket) -> None:
        with client, suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as node:
            replies = threading.Thread(target=copy, args=[node, client], daemon=True)
            replies.start()
            copy(client, node)
            replies.join()


def copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def tool(directory: Path, line: str, code: int = 0) -> str:
    return run("balas", "cluster", *line.split(), "--dir", directory, code=code)


def role_of(port: int) -> str:
    with redis.Redis(port=port, password="secret", decode_responses=True) as client:
        reply: Any = client.execute_command("ROLE")
    return str(reply[0])


@pytest.fixture
def forwarders(tmp_path: Path) -> Iterator[list[Forwarder]]:
    with ExitStack() as stack:
        tool(tmp_path, "up --detach --port 0 -a secret")
        stack.callback(tool, tmp_path, "down")
        made = [Forwarder(int(path.name)) for path in tmp_path.glob("[0-9]*")]
        for forwarder in made:
            stack.callback(forwarder.close)
        yield made


def test_clients_follow_a_failover(tmp_path: Path, forwarders: list[Forwarder]) -> None:
    tool(tmp_path, "announce localhost " + " ".join(f"{each.target}={each.port}" for each in forwarders))
    # As inside a container, the mapped ports are unreachable.
    tool(tmp_path, "check")
    assert [run("balas", "cli", "--dir", tmp_path, "exists", key) for key in KEYS] == ["0\n"] * 3
    for forwarder in forwarders:
        forwarder.start()
    url, addresses = f"redis://:secret@localhost:{forwarders[0].port}", {each.port for each in forwarders}
    client: Any = redis.RedisCluster("localhost", forwarders[0].port, password="secret")
    command, pipe = ["node", "mapped_ports.mjs", url, *KEYS], subprocess.PIPE
    with client, subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as ioredis:

        def increment_twice(to: int) -> set[int]:
            """Increments each key with each client, and returns the ports of the masters."""
            assert ioredis.stdin and ioredis.stdout
            assert [client.incr(key) for key in KEYS] == [to - 1] * 3
            print(file=ioredis.stdin, flush=True)
            counts, ports = json.loads(ioredis.stdout.readline())
            assert counts == [to] * 3
            assert {*ports, *(node.port for node in client.get_nodes())} <= addresses
            return {client.get_node_from_key(key).port for key in KEYS}

        masters = increment_twice(2)
        tool(tmp_path, "failover-test --yes")
        assert increment_twice(4) != masters
        # This includes the restarted master.
        assert {int(address.split(":")[1]) for address in client.cluster_nodes()} == addresses


def test_a_removed_node_does_not_delay_the_others(tmp_path: Path, forwarders: list[Forwarder]) -> None:
    removed = next(each for each in forwarders if role_of(each.target) == "slave")
    tool(tmp_path, f"remove-node 127.0.0.1:{removed.target} --yes")
    tool(tmp_path, "announce localhost " + " ".join(f"{each.target}={each.port}" for each in forwarders))
    kept = [each for each in forwarders if each is not removed]
    for forwarder in kept:
        forwarder.start()
    client: Any = redis.RedisCluster("localhost", kept[0].port, password="secret")
    with client:
        assert [client.incr(key) for key in KEYS] == [1] * 3
        assert {int(address.split(":")[1]) for address in client.cluster_nodes()} == {each.port for each in kept}


def test_an_invalid_mapping_changes_nothing(balas_cluster: Cluster) -> None:
    first, second = (node.port for node in balas_cluster.nodes[:2])
    for arguments, reason in [
        (f"localhost {first}=1", "is not mapped"),
        (f"localhost 1={first}", "no node has port 1"),
        (f"localhost {first}=1 {first}=2", "is mapped twice"),
        (f"localhost {first}=1,{second}=1", "two nodes"),
        (f"localhost {first}=0", "7000=32768"),
        (f"localhost:1 {first}=1", "without a port"),
    ]:
        assert reason in tool(balas_cluster.directory, f"announce {arguments}", code=1)
    assert "localhost" not in run("balas", "cli", "-p", str(first), "cluster", "nodes")
