"""Finds the values at the limits of a server's directives that Balas refuses, or does not survive."""

import re
import string
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from harness.connection import Connection, pipeline
from harness.server import Server, temporary_folder
from harness.waiting import PATIENCE_SECONDS, ServerFailure

# Tried for each number. The errors that they cause name its real limits.
NUMBERS = [*map(str, [-(2**63), -(2**31), -1, 0, 1, 2**31 - 1, 2**32 - 1, 2**63 - 1, 2**64 - 1]), "1k", "1mb", "100%"]
# A server that reads this line exits before it listens or allocates anything.
INVALID_LINE = "no-such-directive"
WORK = pipeline(
    line.split()
    for line in [
        "SET k v EX 100",
        "HSET h f v",
        "RPUSH l a",
        "SADD s 1",
        "ZADD z 1 a",
        "XADD x * f v",
        "INFO",
        "FLUSHALL",
    ]
)
# Lines that Balas refuses on purpose, with the reason.
WRAPS = "stock servers accept it only because it wraps around to a negative number"
NEGATIVE = "Valkey accepts it only because it wraps around to a huge number"
DELIBERATE = {
    "maxclients 4294967295": "stock servers accept it only because their count of open files overflows",
    "cluster-blacklist-ttl -1": NEGATIVE,
    "cluster-blacklist-ttl -2147483648": NEGATIVE,
    "cluster-blacklist-ttl -9223372036854775808": NEGATIVE,
    "maxmemory-clients 18446744073709551615": WRAPS,
    "maxmemory-scripts 18446744073709551615": WRAPS,
    "commandlog-request-larger-than 18446744073709551615": WRAPS,
    "commandlog-reply-larger-than 18446744073709551615": WRAPS,
    "slot-migration-max-failover-repl-bytes 18446744073709551615": WRAPS,
}


class Subject:
    """A server that is replaced whenever a value has broken it."""

    def __init__(self, cleanup: ExitStack, program: Path, directives: Sequence[str]) -> None:
        self._program, self._directives, self._folder = program, directives, temporary_folder(cleanup)
        self._process = cleanup.enter_context(ExitStack())
        self._start()

    def _start(self) -> None:
        self._process.close()
        self._server = Server.temporary(self._process, self._program, self._directives)
        self.connection: Connection = self._process.enter_context(closing(self._server.connect()))

    def refusal_in_file(self, line: str) -> str:
        """Returns why the server refuses a line of its file, if it does."""
        config = self._folder / "probe.conf"
        config.write_text(f"{line}\n{INVALID_LINE}\n")
        result = subprocess.run(
            [self._program, config], cwd=self._folder, capture_output=True, timeout=PATIENCE_SECONDS, check=False
        )
        output = (result.stdout + result.stderr).decode(errors="replace")
        return " ".join(output.split()) if f"'{line}'" in output or INVALID_LINE not in output else ""

    def try_value(self, name: str, value: str) -> tuple[str, list[str]]:
        """Runs a few commands with a value. Returns why that fails, and the lines that CONFIG REWRITE has for it."""
        call = self.connection.call
        before = call("CONFIG", "GET", name)[1:]
        try:
            call("CONFIG", "SET", name, value)
        except ServerFailure as refusal:
            return str(refusal), []
        except OSError as failure:
            self._start()
            return f"CONFIG SET fails: {failure}", []
        try:
            # These can fail because of the value, but must be answered.
            self.connection.exchange(WORK)
            call("CONFIG", "REWRITE")
            lines = re.findall(rf"^{re.escape(name)} .*", (self._server.folder / "server.conf").read_text(), re.M)
        except (OSError, ServerFailure) as failure:
            self._start()
            return f"later commands fail: {failure}", []
        try:
            call("CONFIG", "SET", name, *before)
        except (OSError, ServerFailure):
            self._start()
        return "", lines


def _is_mutable(server: Subject, name: str) -> bool:
    """A port counts as immutable, because the servers must listen only on those that are reserved for them."""
    return not name.endswith("port") and not re.search("immutable|protected", server.try_value(name, "?")[0])


def _refusal(server: Subject, name: str, value: str, is_mutable: bool) -> str:
    return server.try_value(name, value)[0] if is_mutable else server.refusal_in_file(f"{name} {value}")


def _values(theirs: Subject, name: str, default: str, is_mutable: bool) -> list[str]:
    """Returns the values to try. Paths, addresses and other texts get none."""
    if name == "notify-keyspace-events":
        return [*string.ascii_letters, "$"]
    refusal = _refusal(theirs, name, "?", is_mutable)
    if choices := refusal.partition("one of the following: ")[2]:
        return choices.split(", ")
    if default in ("yes", "no"):
        return ["yes", "no"]
    if not re.fullmatch(r"-?[\d.]+%?", default):
        return []
    refusals = " ".join(_refusal(theirs, name, value, is_mutable) for value in ("-2", "0", str(2**63 - 1)))
    limits = [limit for pair in re.findall(r"between (\S+) and (\S+)", refusals) for limit in pair]
    return list(dict.fromkeys([*limits, *NUMBERS]))


def refused_values(ours: Subject, theirs: Subject, defaults: dict[str, str]) -> Iterator[str]:
    """Yields each line that only Balas refuses, with its error."""
    tried = 0
    for name, default in sorted(defaults.items()):
        is_text = not re.fullmatch(r"[\w.%-]+", default) and name != "notify-keyspace-events"
        if is_text or not ours.connection.call("CONFIG", "GET", name):
            continue
        is_mutable = _is_mutable(theirs, name)
        for value in _values(theirs, name, default, is_mutable):
            line = f"{name} {value}"
            refusal, rewritten = theirs.try_value(name, value) if is_mutable else (theirs.refusal_in_file(line), [])
            if refusal:
                continue
            tried += 1
            refusals = {each: ours.refusal_in_file(each) for each in (rewritten if is_mutable else [line])}
            if is_mutable and (refusal := ours.try_value(name, value)[0]):
                refusals = {line: refusal}
            for each, why in refusals.items():
                # Redis rewrites the largest memory values as -1, which it cannot read itself.
                if why and each not in DELIBERATE and not theirs.refusal_in_file(each):
                    yield f"{each}: {why}"
    print(f"The server accepts {tried} of the values tried for its {len(defaults)} directives.")
