"""Whole releases with `mode: group`. Each pod has its own address and the real ports, and HAProxy is real too."""

import re
import ssl
import threading
import unittest
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from itertools import count
from typing import Any

from control_plane import PEERS, ControlPlane, HelmRelease, Values
from network import Network, selects
from runner import Container, Runner

from harness.connection import Connection
from harness.process import ToolFailure, run
from harness.server import temporary_folder
from harness.store import Store
from harness.waiting import Failure, wait_until

PLANE = ControlPlane()
WAIT = ["--wait", "--timeout=10m"]
VALUES: Values = {"mode": "group", "auth": {"password": "secret"}}
PODS = [f"cache-balas-{number}" for number in range(3)]


def setUpModule() -> None:
    unittest.enterModuleContext(PLANE).start().start_controllers()


class Group:
    """A release whose pods run, and a client of its service."""

    def __init__(self, test: unittest.TestCase) -> None:
        self.test = test
        self.release = HelmRelease(PLANE)
        self.runner = test.enterContext(Runner(self.release, test.enterContext(Network(self.release.namespace))))
        self.password = "secret"
        self.tls: ssl.SSLContext | None = None
        self.acknowledged: list[int] = []
        self._connections = count()

    def upgrade(self, values: Values) -> None:
        self.release.upgrade(values, *WAIT)
        self.wait_until_whole()

    def create_certificates(self) -> None:
        """Creates the secret `certificates`, with the names that the manual asks for."""
        folder = temporary_folder(self.runner)
        domain = f"{self.release.namespace}.svc.cluster.local"
        names = f"subjectAltName=DNS:cache-balas.{domain},DNS:*.cache-balas-nodes.{domain}"
        key, certificate = folder / "key", folder / "certificate"
        openssl = f"openssl req -x509 -newkey ed25519 -nodes -subj /CN=cache -addext {names}"
        run(*openssl.split(), "-keyout", str(key), "-out", str(certificate))
        data = {"tls.key": key.read_text(), "tls.crt": certificate.read_text(), "ca.crt": certificate.read_text()}
        self.release.request("POST", "secrets", {"metadata": {"name": "certificates"}, "stringData": data})
        self.tls = ssl.create_default_context(cafile=certificate)
        self.tls.check_hostname = False
        self.tls.load_cert_chain(certificate, key)

    def container(self, name: str) -> Container:
        pod = self.release.get(f"pods/{name}")
        if not pod or pod["status"]["phase"] != "Running":
            raise Failure(f"{name} does not run")
        return self.runner.containers[pod["metadata"]["uid"]]

    def master(self) -> str:
        command = "redis-cli -p 26379 sentinel get-master-addr-by-name mymaster"
        return self.container(PODS[0]).execute(*command.split()).partition(".")[0]

    def endpoints(self) -> list[str]:
        service = self.release.get("services/cache-balas")
        return [pod["status"]["podIP"] for pod in self.release.items("pods").values() if selects(service, pod)]

    def wait_until_whole(self) -> None:
        self.release.kubectl("rollout", "status", "statefulset/cache-balas", "--timeout=10m")
        wait_until("no pod is being deleted", lambda: "deletionTimestamp" not in str(self.release.items("pods")))
        wait_until("both proxies are ready", lambda: len(self.endpoints()) == 2)
        check = ["balas", "sentinel", "check", "127.0.0.1:26379"]
        wait_until("no voter finds a problem", lambda: all(self.container(name).execute(*check) for name in PODS), 1)

    @contextmanager
    def connect(self) -> Iterator[Connection]:
        """Connects to each proxy in turn."""
        endpoints = self.endpoints()
        if not endpoints:
            raise Failure("the service has no endpoint")
        with closing(Connection(6379, 30, endpoints[next(self._connections) % len(endpoints)])) as connection:
            if self.tls:
                connection.start_tls(self.tls)
            if self.password:
                connection.call("AUTH", self.password)
            yield connection

    def call(self, *command: str) -> Any:
        with self.connect() as connection:
            return connection.call(*command)

    @contextmanager
    def writes(self) -> Iterator[None]:
        """Adds numbers to a set during the block, without WAIT. All that were acknowledged must exist afterward."""
        is_over, numbers = threading.Event(), count()

        def write() -> None:
            while not is_over.wait(0.05):
                with suppress(Failure, OSError), self.connect() as connection:
                    while not is_over.wait(0.002):
                        connection.call("SADD", "numbers", number := next(numbers))
                        self.acknowledged.append(number)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            self.wait_for_writes()
            yield
            self.wait_for_writes()
        finally:
            is_over.set()
            writer.join()
        # There are two proxies.
        for _ in range(2):
            self.test.assertEqual(set(self.acknowledged) - set(map(int, self.call("SMEMBERS", "numbers"))), set())

    def wait_for_writes(self) -> None:
        wanted = len(self.acknowledged) + 100
        wait_until("more writes are acknowledged", lambda: len(self.acknowledged) >= wanted)


class Groups(unittest.TestCase):
    def test_a_deleted_volume_loses_no_write(self) -> None:
        group = Group(self)
        group.upgrade(VALUES)

        def lose_volume(name: str, is_crash: bool) -> None:
            old = group.container(name)
            group.release.kubectl("delete", "pvc", f"data-{name}", "--wait=false")
            if is_crash:
                old.process.kill()
            else:
                group.release.kubectl("delete", "pod", name, "--wait=false")
            wait_until(f"{name} has a new volume", lambda: group.container(name).volume != old.volume)
            group.wait_until_whole()
            group.wait_for_writes()
            self.assertNotEqual(group.master(), name)

        with group.writes():
            lose_volume(group.master(), is_crash=True)
            lose_volume(group.master(), is_crash=False)
            lose_volume(max(set(PODS) - {group.master()}), is_crash=True)

    def test_a_group_works_without_a_password(self) -> None:
        group = Group(self)
        group.password = ""
        group.upgrade(VALUES | {"auth": {"enabled": False}, "config": "protected-mode no"})
        with group.writes():
            group.release.kubectl("delete", "pod", group.master())
            group.wait_until_whole()

    def test_the_proxies_leave_a_master_that_only_they_can_reach(self) -> None:
        group = Group(self)
        group.upgrade(VALUES)
        old = group.container(group.master())
        others = [group.container(name).address for name in PODS if name != old.name]
        with group.writes():
            for address in others:
                old.execute("ip", "route", "add", "blackhole", address)
            group.wait_for_writes()
            for address in others:
                old.execute("ip", "route", "delete", "blackhole", address)
            group.wait_until_whole()
        self.assertNotEqual(group.master(), old.name)

    def test_rolling_updates_rotate_the_password_with_tls(self) -> None:
        group = Group(self)
        group.create_certificates()
        values = VALUES | {"tls": {"enabled": True, "existingSecret": "certificates", "authClients": True}}
        group.upgrade(values)
        with group.writes():
            group.upgrade(values | {"auth": {"password": "secret", "newPassword": "new", "rotation": "add"}})
            group.password = "new"
            group.upgrade(values | {"auth": {"password": "secret", "newPassword": "new", "rotation": "switch"}})
            group.upgrade(values | {"auth": {"password": "new"}})
        group.password = "secret"
        with self.assertRaisesRegex(Failure, "WRONGPASS"):
            group.call("PING")

    def test_only_one_member_stops_at_a_time_until_all_do(self) -> None:
        group = Group(self)
        group.upgrade(VALUES)
        release, runner = group.release, group.runner

        def evict(name: str) -> None:
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
            release.request("POST", f"pods/{name}/eviction", eviction)

        def disruptions_allowed() -> int:
            return int(release.get("poddisruptionbudgets/cache-balas")["status"]["disruptionsAllowed"])

        with group.writes():
            runner.pending = set(PODS)
            wait_until("the budget allows an eviction", lambda: disruptions_allowed() == 1)
            first = group.container(group.master())
            second = group.container(max(set(PODS) - {first.name}))
            evict(first.name)
            with self.assertRaisesRegex(ToolFailure, "disruption budget"):
                evict(second.name)
            wait_until("the master has stopped", lambda: first.process.poll() is not None)

            # A deletion or a rolling update ignores the budget.
            release.kubectl("delete", "pod", "--wait=false", second.name)
            wait_until("the second pod waits", lambda: "waits until 2 other" in runner.log(second.name))
            group.wait_for_writes()
            self.assertIsNone(second.process.poll())
            runner.pending = set()
            group.wait_until_whole()

        # The volumes outlast the release, and all members return with new addresses.
        release.helm("uninstall", "cache")
        wait_until("no pod waits for the others", lambda: not release.items("pods"))
        group.upgrade(VALUES)
        self.assertLessEqual(set(group.acknowledged), set(map(int, group.call("SMEMBERS", "numbers"))))

    def test_the_recipes_of_the_manual_restore_a_backup(self) -> None:
        store = self.enterContext(closing(Store(PLANE.folder / "store", PEERS)))
        store.wait_until_ready()
        group = Group(self)
        group.release.request("POST", "secrets", {"metadata": {"name": "store"}, "stringData": store.environment})
        group.upgrade(VALUES | {"backup": {"url": "s3://backups/cache", "existingSecret": "store"}})
        job = group.runner.run_balas_job
        group.call("MSET", "a", "1", "b", "2")
        self.assertIn("Saved 2 keys", job("backup"))
        (name,) = re.findall(r"\S+T\S+Z", job("list", "backup", "list", "s3://backups/cache"))
        url = f"s3://backups/cache/{name}"
        group.call("MSET", "a", "damaged", "later", "3")

        # The job does not depend on the first pod.
        group.runner.pending = {PODS[0]}
        old = group.container(PODS[0])
        group.release.kubectl("delete", "pod", "--wait=false", PODS[0])
        wait_until("the pod has stopped", lambda: old.process.poll() is not None)
        self.assertIn("Restored 2 keys", job("restore", "restore", url, "--replace"))
        self.assertEqual(group.call("MGET", "a", "b", "later"), ["1", "2", None])
        self.assertIn("A and B are equal", job("diff", "diff", url))
