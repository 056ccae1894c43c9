"""A TCP proxy on the router, through which all connections between hosts go."""

import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from faults.deployment import PORTS, ProxyKind, address_of, alias_of

CHUNK_BYTES = 1 << 16
CONNECT_SECONDS = 2

# By the host that each is connected to. A host can also connect to itself.
Sockets = list[tuple[str, socket.socket]]


def _bound_socket(address: str, port: int) -> socket.socket:
    """Returns a socket with an address that does not belong to the router."""
    bound = socket.socket()
    bound.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    bound.bind((address, port))
    return bound


@dataclass(eq=False)
class Relay:
    sockets: Sockets
    # The port to which the first host has connected.
    port: int
    # While this is not set, the end of one connection is not passed on to the other.
    passes_end: threading.Event = field(default_factory=threading.Event)

    def run(self) -> None:
        (_, near), (_, far) = self.sockets
        replies = threading.Thread(target=self._copy, args=(far, near), daemon=True)
        replies.start()
        self._copy(near, far)
        replies.join()

    def close(self, except_to: str | None = None) -> None:
        for host, connection in self.sockets:
            if host != except_to:
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while chunk := source.recv(CHUNK_BYTES):
                target.sendall(chunk)
        self.passes_end.wait()
        self.close()


class Proxy:
    def __init__(
        self, kind: ProxyKind, hosts: Sequence[str], new_relay: Callable[[Sockets, int], Relay] = Relay
    ) -> None:
        self._kind, self._new_relay = kind, new_relay
        self._hosts = {address_of(host): host for host in hosts}
        self._lock = threading.Lock()
        self._relays: set[Relay] = set()
        self._cut_hosts: list[str] = []
        for host in hosts:
            for port in PORTS:
                listener = _bound_socket(address_of(host), port)
                listener.listen()
                threading.Thread(target=self._accept, args=(listener, host, port), daemon=True).start()

    @contextmanager
    def cut(self, hosts: Sequence[str], unaware_host: str | None = None) -> Iterator[None]:
        """Closes the connections of the hosts in order, also new ones. Those to `unaware_host` stay open meanwhile."""
        with self._lock:
            self._cut_hosts += hosts
            relays = [relay for relay in self._relays if any(host in hosts for host, _ in relay.sockets)]
        for relay in relays:
            if unaware_host:
                relay.passes_end.clear()
            relay.close(except_to=unaware_host)
        yield
        for relay in relays:
            relay.passes_end.set()
        with self._lock:
            for host in hosts:
                self._cut_hosts.remove(host)

    def _accept(self, listener: socket.socket, target: str, port: int) -> None:
        while True:
            near, (address, source_port) = listener.accept()
            arguments = (near, self._hosts[address], source_port, target, port)
            threading.Thread(target=self._serve, args=arguments, daemon=True).start()

    def _serve(self, near: socket.socket, source: str, source_port: int, target: str, port: int) -> None:
        keeps_address = self._kind in (ProxyKind.KEEPS_ADDRESSES, ProxyKind.TRANSPARENT)
        keeps_port = self._kind in (ProxyKind.KEEPS_PORTS, ProxyKind.TRANSPARENT)
        address = address_of(source) if keeps_address else alias_of(source)
        with near, suppress(OSError), _bound_socket(address, source_port if keeps_port else 0) as far:
            relay = self._new_relay([(source, near), (target, far)], port)
            relay.passes_end.set()
            if self._is_cut(relay):
                return
            far.settimeout(CONNECT_SECONDS)
            far.connect((address_of(target), port))
            far.settimeout(None)
            with self._lock:
                if self._is_cut(relay):
                    return
                self._relays.add(relay)
            relay.run()
            with self._lock:
                self._relays.remove(relay)

    def _is_cut(self, relay: Relay) -> bool:
        return any(host in self._cut_hosts for host, _ in relay.sockets)
