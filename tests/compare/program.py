"""A server program that takes part in a comparison."""

from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from harness.compression import compression_directives
from harness.server import Server, plain_bus_directives

# Where the defaults of the servers differ, or would start background work that the scenario does not name.
COMMON_DIRECTIVES = ["auto-aof-rewrite-percentage 0", "repl-diskless-sync-delay 0", "cluster-node-timeout 60000"]


@dataclass(frozen=True)
class Program:
    name: str
    path: Path
    is_balas: bool
    modules: tuple[Path, ...] = ()

    def start(self, cleanup: ExitStack, *directives: str) -> Server:
        modules = [f'loadmodule "{module}"' for module in self.modules]
        common = [*COMMON_DIRECTIVES, *compression_directives(self.path), *plain_bus_directives(self.path)]
        return Server.temporary(cleanup, self.path, [*modules, *common, *directives])
