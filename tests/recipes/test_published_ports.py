"""A cluster in one container, whose ports are published. A network namespace stands for the container."""

import shutil
import socket
import subprocess
import threading
from contextlib import suppress

from redis import RedisCluster

from support import Protection, Recipe

CONTAINER = "10.1.0.2"


def copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def forward(client: socket.socket) -> None:
    with suppress(OSError), client, socket.create_connection((CONTAINER, client.getsockname()[1])) as node:
        threading.Thread(target=copy, args=(client, node), daemon=True).start()
        copy(node, client)


def publish(listener: socket.socket) -> None:
    while True:
        threading.Thread(target=forward, args=(listener.accept()[0],), daemon=True).start()


class PublishedPorts(Recipe):
    protections = (Protection.NONE,)
    further_protections = ()

    def create_container(self) -> str:
        """Returns the beginning of a command that runs in it. It ends with the namespaces of the test."""
        holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"], stdout=subprocess.PIPE)
        assert holder.stdout
        holder.stdout.readline()
        inside = f"nsenter --net --target {holder.pid}"
        self.must(f"ip link add name cable type veth peer name eth0 netns {holder.pid}")
        self.must("ip address add 10.1.0.1/24 dev cable && ip link set cable up")
        for command in f"address add {CONTAINER}/24 dev eth0", "link set eth0 up", "link set lo up":
            self.must(f"{inside} ip {command}")
        return inside

    def test_clients_follow_redirects_and_a_failover(self) -> None:
        inside = self.create_container()
        for port in range(7000, 7006):
            threading.Thread(target=publish, args=(socket.create_server(("127.0.0.1", port)),), daemon=True).start()
        self.assertIn("needs a password", self.shell(f"{inside} balas cluster up -d --bind 0.0.0.0")[1])
        self.must(f"{inside} balas cluster up -d --bind 0.0.0.0 -a secret")
        self.assertNotIn("do not authenticate", self.must(f"{inside} balas cluster check"))

        cli = f"{shutil.which('redis-cli')} -c -p 7000 -a secret --no-auth-warning"
        client = RedisCluster("127.0.0.1", 7000, password="secret")
        self.assertEqual((self.must(f"{cli} incr user:1"), client.incr("user:1")), ("1", 2))
        self.must(f"{inside} balas cluster failover-test --master-of user:1")
        self.assertEqual((self.must(f"{cli} incr user:1"), client.incr("user:1")), ("3", 4))

    def test_other_containers_are_sent_to_the_announced_host(self) -> None:
        options = f"--nodes 2 --bind 0.0.0.0 --announce {CONTAINER} --set protected-mode=no"
        self.must(f"{self.create_container()} balas cluster up -d {options}")
        self.assertEqual(RedisCluster(CONTAINER, 7000).incr("user:1"), 1)
        self.assertEqual(self.must(f"balas cli -c -h {CONTAINER} -p 7000 incr user:1"), "2")
