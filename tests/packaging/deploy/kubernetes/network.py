"""A network for pods, in which each has an address of its own, and DNS has the names of the headless services."""

import os
import signal
from collections.abc import Iterable
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from typing import Any

from harness.process import Process, run
from harness.server import temporary_folder
from harness.waiting import require

ROUTER = "10.244.0.1"


def selects(service: Any, pod: Any) -> bool:
    """Returns whether the service has the pod as an endpoint."""
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    is_ready = conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
    return bool(
        service["spec"]["selector"].items() <= pod["metadata"]["labels"].items()
        and pod["status"]["phase"] == "Running"
        and (is_ready or service["spec"].get("publishNotReadyAddresses"))
    )


class Network(ExitStack):
    """The network of the pods in one Kubernetes namespace, until the end of a `with` block."""

    def __init__(self, namespace: str) -> None:
        super().__init__()
        require(os.getppid() == 1, "this changes the network and the mounts, so start it with kubernetes/run")
        self._domain = f"{namespace}.svc.cluster.local"
        self._numbers = count(2)
        folder = temporary_folder(self)
        self._hosts = folder / "hosts"
        self._hosts.touch()
        resolver = Path("/etc/resolv.conf").resolve()
        # `ip netns` keeps its names there.
        self._mount("-t", "tmpfs", "tmpfs", "/run")
        if resolver.is_relative_to("/run"):
            resolver.parent.mkdir(parents=True, exist_ok=True)
            resolver.touch()
        (folder / "resolv.conf").write_text(f"nameserver {ROUTER}\nsearch {self._domain}\noptions ndots:5\n")
        self._mount("--bind", str(folder / "resolv.conf"), str(resolver))
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        # Nothing answers at the address of a pod that is gone.
        _ip(f"address add {ROUTER}/32 dev lo", "route add blackhole 10.244.0.0/24")
        self.callback(_ip, f"address delete {ROUTER}/32 dev lo", "route delete blackhole 10.244.0.0/24")
        options = "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --bind-interfaces"
        command = ["dnsmasq", *options.split(), f"--listen-address={ROUTER}", f"--addn-hosts={self._hosts}"]
        self._dns = Process(command, folder, folder / "log")
        self.callback(self._dns.kill)

    def _mount(self, *arguments: str) -> None:
        run("mount", *arguments)
        self.callback(run, "umount", "--lazy", arguments[-1])

    def plug(self, cleanup: ExitStack) -> tuple[str, str]:
        """Returns the name of a new network namespace and its address, which no other pod has had."""
        number = next(self._numbers)
        name, address = f"pod-{number}", f"10.244.0.{number}"
        _ip(f"netns add {name}", f"link add name {name} type veth peer name eth0 netns {name}")
        cleanup.callback(_ip, f"link delete dev {name}", f"netns delete {name}")
        _ip(f"address add {ROUTER}/32 dev {name}", f"link set dev {name} up", f"route add {address}/32 dev {name}")
        _ip(
            "link set dev lo up",
            f"address add {address}/32 dev eth0",
            "link set dev eth0 up",
            f"route add default via {ROUTER} dev eth0 onlink",
            network=name,
        )
        return name, address

    def publish(self, services: dict[str, Any], pods: Iterable[Any]) -> None:
        """Gives a name to each pod that is an endpoint of its subdomain's service."""
        text = ""
        for pod in pods:
            subdomain = pod["spec"].get("subdomain")
            if subdomain in services and selects(services[subdomain], pod):
                text += f"{pod['status']['podIP']} {pod['spec']['hostname']}.{subdomain}.{self._domain}\n"
        if text != self._hosts.read_text():
            self._hosts.with_suffix(".new").write_text(text)
            self._hosts.with_suffix(".new").rename(self._hosts)
            self._dns.send_signal(signal.SIGHUP)


def _ip(*lines: str, network: str = "") -> None:
    run("ip", *(["-netns", network] if network else []), "-batch", "-", stdin="\n".join([*lines, ""]).encode())
