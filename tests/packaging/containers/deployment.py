"""A Compose project of deploy/compose, and a client that writes to it all the time."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import ROOT
from harness.containers import Engine, expect, step
from harness.process import run
from harness.waiting import Failure, wait_until

# It has characters that shells and configuration files treat specially.
PASSWORD = 'a "pass" word#\\1'

Action = Callable[[], None]


class Deployment:
    def __init__(self, engine: Engine, kind: str) -> None:
        self.engine = engine
        self.kind = kind
        self.project = f"{engine.prefix}-{kind}"
        self.network = f"{self.project}_default"
        self.password = PASSWORD
        # The source tree with the Compose files, and the image that they use.
        self.source, self.image = ROOT, engine.image
        self._writer = f"{self.project}-writer"
        self._confirmed: list[str] = []

    def compose(self, *arguments: str) -> None:
        file = self.source / "deploy/compose" / self.kind / "compose.yaml"
        env = os.environ | {"BALAS_IMAGE": self.image, "REDIS_PASSWORD": self.password}
        # In 0.7.0, HAProxy is optional.
        env["COMPOSE_PROFILES"] = "one-address"
        run(*self.engine.compose, "-p", self.project, "-f", str(file), *arguments, timeout=300, env=env)

    def container(self, service: str) -> str:
        labels = [f"project={self.project}", f"service={service}"]
        filters = [f"--filter=label=com.docker.compose.{label}" for label in labels]
        if name := self.engine.run("ps", "--all", "--format", "{{.Names}}", *filters):
            return name
        raise Failure(f"{service} has no container")

    def start_container(self, name: str, *command: str) -> str:
        """Starts a further container on the network, under this host name."""
        container = f"{self.project}-{name}"
        network = ["--network", self.network, "--network-alias", name]
        options = ["--detach", "--name", container, *network, "--env", f"REDISCLI_AUTH={self.password}"]
        self.engine.run("run", *options, self.engine.image, *command)
        return container

    def remove_container(self, container: str) -> None:
        self.engine.attempt("kill", container)
        self.engine.run("rm", "--force", "--volumes", container)

    def execute(self, *command: str, stdin: bytes = b"") -> str:
        """Runs a command in the container of the client."""
        return self.engine.run("exec", "-i", self._writer, *command, stdin=stdin)

    def cli(self, host: str, *arguments: str) -> str:
        return self.execute("timeout", "10", "redis-cli", "-h", host, *arguments)

    def info(self, host: str, section: str) -> dict[str, str]:
        lines = self.cli(host, "info", section).splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def wait_for_health(self, services: list[str]) -> None:
        containers = [self.container(service) for service in services]
        wait_until("all containers are healthy", lambda: all(map(self.engine.is_healthy, containers)))

    def start_with_new_address(self, service: str, old_address: str) -> None:
        container = self.container(service)
        # Docker would give the container its old address again, if nobody else had it.
        other = self.start_container("other", "sleep", "600")
        self.engine.run("start", container)
        self.remove_container(other)
        expect(f"{service} has its old address", self.engine.address(container) == old_address, False)

    @contextmanager
    def disconnected(self, service: str, *aliases: str) -> Iterator[None]:
        container = self.container(service)
        self.engine.run("network", "disconnect", self.network, container)
        yield
        self.engine.run(
            "network", "connect", *(f"--alias={name}" for name in [service, *aliases]), self.network, container
        )

    def start_writer(self) -> None:
        script = Path(__file__).with_name("writer.sh").read_text()
        first = str(len(self._confirmed) * 1_000_000)
        self.start_container("writer", "sh", "-c", script, "writer", self.kind, first)

    def remove_writer(self) -> None:
        self.engine.run("kill", self._writer)
        self._confirmed = self.confirmed()
        self.remove_container(self._writer)

    def pause_writer(self) -> None:
        self.execute("touch", "pause")
        wait_until("the client pauses", lambda: self.execute("ls", "paused"))

    def resume_writer(self) -> None:
        self.execute("rm", "pause", "paused")

    def confirmed(self) -> list[str]:
        """Returns the numbers of all writes that WAIT has confirmed."""
        return self._confirmed + self.engine.run("logs", self._writer).split()

    def wait_for_writes(self) -> None:
        wanted = len(self.confirmed()) + 20
        wait_until("more writes are confirmed", lambda: len(self.confirmed()) >= wanted)

    def expect_confirmed_writes(self, host: str) -> None:
        numbers = self.confirmed()
        reads = "".join(f"get key:{number}\n" for number in numbers).encode()
        # The replies are CSV, so that a missing key is not an empty line.
        lines = self.execute("redis-cli", "-c", "--csv", "-h", host, stdin=reads).splitlines()
        values = [line for line in lines if not line.startswith("-> Redirected")]
        expect("the number of replies", len(values), len(numbers))
        lost = [(number, value) for number, value in zip(numbers, values, strict=True) if value != f'"{number}"']
        expect("the first confirmed writes that are lost", lost[:10], [])
        print(f"{len(numbers)} confirmed writes exist, ", end="")

    def back_up(self, service: str, file: Path) -> None:
        saves = int(self.info(service, "persistence")["rdb_saves"])
        self.cli(service, "bgsave", "schedule")

        def has_saved() -> bool:
            info = self.info(service, "persistence")
            return int(info["rdb_saves"]) > saves and info["rdb_bgsave_in_progress"] == "0"

        wait_until(f"{service} has saved", has_saved)
        self.engine.run("cp", f"{self.container(service)}:/data/dump.rdb", str(file))

    def restore(self, service: str, file: Path) -> None:
        """Replaces the data of a stopped server, as docs/tasks/containers.md describes."""
        options = ["--rm", "-i", "--user", "redis", "--volumes-from", self.container(service)]
        script = (
            "cat >new.rdb && redis-check-rdb new.rdb && rm -rf appendonlydir dump.rdb.journal && mv new.rdb dump.rdb"
            " && touch this-backup-is-right"
        )
        self.engine.run("run", *options, self.engine.image, "sh", "-c", script, stdin=file.read_bytes())


def run_steps(deployment: Deployment, steps: list[tuple[str, Action]], check: Action) -> None:
    """Runs each step, and `check` after each."""
    with deployment.engine.cleanup():
        for name, action in steps:
            with step(name):
                action()
                check()
