"""Runs Docker or Podman."""

import json
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from harness.process import run
from harness.waiting import Failure, require


def expect(what: str, found: object, wanted: object) -> None:
    require(found == wanted, f"{what}: expected {wanted!r}, found {found!r}")


@contextmanager
def step(name: str) -> Iterator[None]:
    start = time.monotonic()
    print(f"{name} ... ", end="", flush=True)
    try:
        yield
    except BaseException:
        print("failed", flush=True)
        raise
    print(f"ok, {time.monotonic() - start:.0f} s", flush=True)


@dataclass
class Engine:
    program: str
    # The beginning of the names of all containers, volumes, networks and images of this run.
    prefix: str
    podman_compose: str = "podman-compose"

    @staticmethod
    def find(wanted: str | None, prefix: str) -> "Engine":
        programs = [wanted] if wanted else ["docker", "podman"]
        for program in filter(shutil.which, programs):
            engine = Engine(program, prefix)
            if engine.attempt("info"):
                return engine
        raise Failure(f"this test needs {' or '.join(programs)}, and `info` must work")

    @property
    def image(self) -> str:
        return f"localhost/{self.prefix}"

    @property
    def compose(self) -> list[str]:
        return ["docker", "compose"] if self.program == "docker" else [self.podman_compose]

    def run(self, *arguments: str, stdin: bytes = b"", timeout: float = 300) -> str:
        return run(self.program, *arguments, stdin=stdin, timeout=timeout)

    def attempt(self, *arguments: str) -> bool:
        """Runs a command that may fail, and returns whether it has succeeded."""
        try:
            self.run(*arguments)
        except Failure:
            return False
        return True

    def has_or_pulls(self, image: str) -> bool:
        return self.attempt("image", "inspect", image) or self.attempt("pull", image)

    def inspect(self, container: str) -> Any:
        return json.loads(self.run("container", "inspect", container))[0]

    def address(self, container: str) -> str:
        (network,) = self.inspect(container)["NetworkSettings"]["Networks"].values()
        return str(network["IPAddress"])

    def is_healthy(self, container: str) -> bool:
        if self.program == "podman":
            # Without systemd, Podman runs no health check by itself.
            return self.attempt("healthcheck", "run", container)
        return bool(self.inspect(container)["State"]["Health"]["Status"] == "healthy")

    def stop(self, *containers: str) -> None:
        """Stops containers with SIGTERM, which must end them in good order."""
        self.run("stop", "-t", "60", *containers)
        for container in containers:
            expect(f"the exit code of {container}", self.inspect(container)["State"]["ExitCode"], 0)

    @contextmanager
    def cleanup(self) -> Iterator[None]:
        """Removes the containers, volumes and networks of this run afterwards. Shows their logs after a failure."""
        try:
            yield
        except Failure:
            for name in self._own("ps", "--all", "--format", "{{.Names}}"):
                print(f"\n-- the log of {name}", flush=True)
                subprocess.run([self.program, "logs", "--tail", "30", name], check=False)
            raise
        finally:
            # Podman removes a container only after those that depend on it.
            for _ in range(2):
                for name in self._own("ps", "--all", "--format", "{{.Names}}"):
                    self.attempt("kill", name)
                    self.attempt("rm", "--force", "--volumes", name)
            for kind in ["volume", "network"]:
                for name in self._own(kind, "ls", "--format", "{{.Name}}"):
                    self.attempt(kind, "rm", name)

    def _own(self, *listing: str) -> list[str]:
        return [name for name in self.run(*listing).split() if name.startswith(f"{self.prefix}-")]
