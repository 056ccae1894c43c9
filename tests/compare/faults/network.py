"""The network of a trial. This process is on the router, and each host has a namespace and a cable to it."""

import itertools
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from faults.deployment import PORTS, address_of
from harness import process

# The clients have this address, so no fault between hosts affects them.
ROUTER = "10.0.0.1"
RESET = "reject with tcp reset"
TCP_ESTABLISHED = "01"


def run(*command: str, script: Iterable[str] = ()) -> str:
    return process.run(*command, stdin="".join(f"{line}\n" for line in script).encode())


def nft_set(elements: Iterable[object]) -> str:
    return f"{{ {', '.join(map(str, elements))} }}"


def _add_table(name: str, hook: str, rules: Sequence[str]) -> None:
    chain = ["chain rules {", f"type filter hook {hook} priority 0", *rules, "}"]
    run("nft", "-f", "-", script=[f"table ip {name} {{", *chain, "}"])


class Network:
    """Requires: this process has network and mount namespaces of its own."""

    def __init__(self) -> None:
        self._table_numbers = itertools.count()
        # Protects the cables and their rates.
        self._lock = threading.Lock()
        self._plugged: set[str] = set()
        self._kilobits: dict[str, list[int]] = {}
        # `ip netns` keeps its names there.
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        for name, value in [("ip_forward", 1), ("conf/all/rp_filter", 0), ("conf/default/rp_filter", 0)]:
            Path("/proc/sys/net/ipv4", name).write_text(str(value))
        # Nothing answers for a host that has vanished.
        run("ip", "-batch", "-", script=["link set dev lo up", "route add blackhole default"])

    def plug(self, host: str) -> None:
        """Gives the host its address, in a namespace without sockets."""
        cable, address = f"to-{host}", address_of(host)
        on_router = [
            f"netns add {host}",
            f"link add name {cable} type veth peer name eth0 netns {host}",
            f"address add {ROUTER}/32 dev {cable}",
            f"link set dev {cable} up",
            f"route add {address}/32 dev {cable}",
        ]
        on_host = [
            "link set dev lo up",
            f"address add {address}/32 dev eth0",
            "link set dev eth0 up",
            f"route add default via {ROUTER} dev eth0 onlink",
        ]
        with self._lock:
            run("ip", "-batch", "-", script=on_router)
            run("ip", "-netns", host, "-batch", "-", script=on_host)
            self._plugged.add(host)
            if self._kilobits.get(host):
                self._shape(host)

    def unplug(self, host: str) -> None:
        with self._lock:
            self._plugged.remove(host)
            run("ip", "-batch", "-", script=[f"link delete dev to-{host}", f"netns delete {host}"])

    def deliver_to_router(self, hosts: Iterable[str]) -> None:
        """Gives all packets of the hosts to the transparent sockets of this process."""
        self._deliver(f"iif to-{host}" for host in hosts)

    def deliver_links_to_router(self, links: Iterable[tuple[str, str, int]]) -> None:
        """As `deliver_to_router`, but only the connections that a host opens to a port of another host."""
        self._deliver(
            f"iif to-{sender} to {address_of(receiver)} ipproto tcp {end} {port}"
            for client, server, port in links
            for sender, receiver, end in [(client, server, "dport"), (server, client, "sport")]
        )

    def _deliver(self, selectors: Iterable[str]) -> None:
        rules = [f"rule add {selector} lookup 100" for selector in selectors]
        run("ip", "-batch", "-", script=["route add local default dev lo table 100", *rules])
        # The kernel itself sends no reset from an address that is not its own.
        _add_table("proxy", "input", ["socket transparent 1 accept", f"ip daddr != {ROUTER} ip protocol tcp {RESET}"])

    @contextmanager
    def firewall(self, rules: Sequence[str]) -> Iterator[None]:
        """Applies rules of nftables to the packets that hosts send."""
        name = f"fault{next(self._table_numbers)}"
        _add_table(name, "prerouting", rules)
        yield
        run("nft", "delete", "table", "ip", name)

    @contextmanager
    def limited_rate(self, host: str, kilobits: int) -> Iterator[None]:
        """Limits what the host sends to other hosts per second."""
        with self._lock:
            self._kilobits.setdefault(host, []).append(kilobits)
            self._shape(host)
        yield
        with self._lock:
            self._kilobits[host].remove(kilobits)
            self._shape(host)

    def _shape(self, host: str) -> None:
        if host not in self._plugged:
            return
        # A change of the class keeps the packets that wait in it.
        rate = min(self._kilobits[host], default=10_000_000)
        script = [f"class replace dev eth0 parent 1: classid 1:1 htb rate {rate}kbit quantum 1514"]
        if "htb" not in run("tc", "-netns", host, "qdisc", "show", "dev", "eth0"):
            matches = "filter add dev eth0 parent 1: protocol ip u32 match ip dst"
            filters = [f"{matches} {hosts} flowid 1:1" for hosts in ("10.0.1.0/24", "10.0.2.0/24")]
            script = ["qdisc add dev eth0 root handle 1: htb", *script, *filters]
        run("tc", "-netns", host, "-batch", "-", script=script)

    def source_ports(self, hosts: Iterable[str]) -> set[int]:
        """Returns the source ports of the connections that the hosts have at this moment, in both directions."""
        with self._lock:
            tables = [run("ip", "netns", "exec", host, "cat", "/proc/net/tcp") for host in self._plugged & set(hosts)]
        rows = [line.split() for table in tables for line in table.splitlines()]
        ends = [end for row in rows if row[3] == TCP_ESTABLISHED for end in row[1:3]]
        return {int(end.partition(":")[2], 16) for end in ends} - set(PORTS)
