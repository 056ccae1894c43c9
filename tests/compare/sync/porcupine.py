"""Prepares histories for Porcupine, and runs the program in `checker/` on them."""

import itertools
import math
import os
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from faults.history import MISSING, REGISTERS, Access, Operation
from faults.network import run
from harness.process import ToolFailure

TIMEOUT_SECONDS = 30
NEVER_MICROSECONDS = 10**12


@dataclass(frozen=True)
class Rejection:
    """A history that Porcupine has not accepted."""

    name: str
    is_timeout: bool
    reason: str
    # By file name.
    files: dict[str, str]


def build(target: Path) -> Path:
    if "BALAS_CHECKER" in os.environ:
        return Path(os.environ["BALAS_CHECKER"])
    manifest, folder = Path(__file__).parent / "checker/Cargo.toml", target / "checker"
    run("cargo", "build", "--locked", "--profile=ci", f"--manifest-path={manifest}", f"--target-dir={folder}")
    return folder / "ci/balas-checker"


def _between(operations: list[Operation], begin: float, end: float) -> Iterator[Operation]:
    """Yields what may have taken effect in this time. An operation that reaches beyond it has an unknown fate."""
    for operation in operations:
        answered = math.inf if operation.answered is None else operation.answered
        if begin <= operation.sent and answered < end:
            yield operation
        elif operation.sent < end and answered >= begin:
            yield replace(operation, answered=None, found=None)


def _relevant(operations: list[Operation]) -> list[Operation]:
    """Leaves out each operation without an answer whose value nobody has found.

    That changes no verdict, because it can come last in any order. But each would double the search.
    """
    found = {MISSING} | {operation.found for operation in operations if operation.found is not None}
    return [operation for operation in operations if operation.answered is not None or operation.new in found]


def _line(operation: Operation, client: int) -> str:
    # A compare-and-set without an answer is only left if its value was found, so it has succeeded.
    found = operation.expected if operation.answered is None else operation.found
    values = {
        Access.READ: [found],
        Access.WRITE: [operation.new],
        Access.COMPARE_AND_SET: [operation.expected, operation.new, found],
    }[operation.access]
    answered = NEVER_MICROSECONDS if operation.answered is None else math.ceil(1e6 * operation.answered)
    fields = [client, math.floor(1e6 * operation.sent), answered, operation.access.value, *values]
    return f"{' '.join(map(str, fields))} # {operation.client}\n"


class Porcupine:
    def __init__(self, program: Path) -> None:
        self._program = program
        self._test_itself()

    def rejections(self, shard: str, operations: list[Operation], total_losses: list[float]) -> Iterator[Rejection]:
        """Checks each register. After a total loss, it may have any value, so a new history begins."""
        for register in range(REGISTERS):
            own = [operation for operation in operations if operation.register == register]
            for part, (begin, end) in enumerate(itertools.pairwise([-math.inf, *total_losses, math.inf]), 1):
                history = _relevant(list(_between(own, begin, end)))
                if rejection := self._check(f"history-{shard}-register{register}-part{part}", history):
                    yield rejection

    def _check(self, name: str, operations: list[Operation]) -> Rejection | None:
        operations = sorted(operations, key=lambda operation: operation.sent)
        clients = sorted({operation.client for operation in operations})
        lines = [_line(operation, clients.index(operation.client)) for operation in operations]
        files = {f"{name}.txt": "".join(lines)}
        with tempfile.TemporaryDirectory(prefix="balas-compare-") as folder:
            picture = Path(folder, f"{name}.html")
            match run(str(self._program), str(TIMEOUT_SECONDS), str(picture), script=map(str.strip, lines)).split():
                case ["ok"]:
                    return None
                case ["timeout"]:
                    return Rejection(name, True, f"no verdict within {TIMEOUT_SECONDS} s", files)
                case ["illegal", index]:
                    reason = f"no valid order includes line {int(index) + 1}: {lines[int(index)].strip()}"
                    return Rejection(name, False, reason, files | {picture.name: picture.read_text()})
                case output:
                    raise ToolFailure(f"{self._program} prints {output}")

    def _test_itself(self) -> None:
        """A checker that accepts everything would look like a server without faults."""

        def write(sent: float, answered: float | None, new: int) -> Operation:
            return Operation("writer", 0, Access.WRITE, sent, answered, new=new)

        def read(sent: float, found: int) -> Operation:
            return Operation("reader", 0, Access.READ, sent, sent + 0.5, found=found)

        def swap(sent: float, answered: float | None, expected: int, new: int) -> Operation:
            found = None if answered is None else expected
            return Operation("swapper", 0, Access.COMPARE_AND_SET, sent, answered, expected, new, found)

        examples: list[tuple[str, bool, list[Operation], list[float]]] = [
            ("a late write", True, [write(2, None, 2), write(2, None, 3), read(3, 1), read(4, 2)], []),
            ("a late swap", True, [swap(2, None, 1, 2), read(3, 1), read(4, 2)], []),
            ("a total loss", True, [read(3, MISSING)], [2]),
            ("a loss", False, [read(3, MISSING)], []),
            ("a loss before a total one", False, [read(3, MISSING)], [4]),
            ("a stale read", False, [write(2, 3, 2), read(4, 1)], []),
            ("a dirty read", False, [write(2, None, 2), read(3, 2), read(4, 1)], []),
            ("a value of nobody", False, [read(2, 2)], []),
            ("two swaps of one value", False, [swap(2, 3, 1, 2), swap(2, 3, 1, 3)], []),
            ("a swap of an old value", False, [write(2, 3, 2), swap(4, None, 1, 3), read(5, 3)], []),
        ]
        for name, is_valid, operations, total_losses in examples:
            if is_valid == any(self.rejections("example", [write(0, 1, 1), *operations], total_losses)):
                raise ToolFailure(f"{self._program} misjudges {name}")
