"""Three servers, three Sentinels and HAProxy, on loopback."""

import os
from contextlib import ExitStack, suppress
from pathlib import Path

from harness import ROOT
from harness.connection import HOST
from harness.process import Process
from harness.server import reserve_port, temporary_folder
from harness.waiting import ServerFailure, wait_until
from monitored import SOURCES, Event, Sentinels
from program import Program


class Proxied(Sentinels):
    def __init__(self, cleanup: ExitStack, program: Program, sentinel: Path) -> None:
        http_ports = [reserve_port(cleanup) for _ in SOURCES]
        directives = [[f"http-port {port}"] if program.is_balas else [] for port in http_ports]
        super().__init__(cleanup, program, sentinel, directives=directives)
        self.port = reserve_port(cleanup)
        env = os.environ | {"LISTEN": f"{HOST}:{self.port}", "CLOSED_PORT": str(reserve_port(cleanup))}
        for number, (server, http_port) in enumerate(zip(self.servers, http_ports, strict=True), 1):
            env |= {f"SERVER_{number}": f"{HOST}:{server.port}", f"HTTP_PORT_{number}": str(http_port)}
        config = "configs/sentinel/haproxy.cfg" if program.is_balas else "tests/compare/usual-haproxy.cfg"
        folder = temporary_folder(cleanup)
        cleanup.callback(Process(["haproxy", "-f", ROOT / config], folder, folder / "log", env).kill)
        wait_until("the group is whole", self.is_ready)

    def is_ready(self) -> bool:
        return self.is_whole() and self._reached_port() == self.master.port

    def _reached_port(self) -> int:
        return int(self.ask(self.port, "CONFIG", "GET", "port")[1])

    def fail_over(self, event: Event) -> int:
        """Replaces the master, and brings it back. Returns how many new clients have reached it after its return."""
        with self.replaced_master(event) as old:
            wait_until("the address leads to the new master", lambda: self._reached_port() == self.master.port)
        reached = []

        def has_returned() -> bool:
            with suppress(ServerFailure):
                reached.append(self._reached_port())
            return self.is_ready()

        wait_until("the old master is a replica", has_returned, 0.01)
        return reached.count(old.port)
