"""Lists the commands, options, directives, values and INFO fields that a server has and Balas lacks.

Starts both as a server, a cluster node and a Sentinel. Exits with 1 if anything is missing, and with 2 after an error.
"""

import argparse
import re
import shutil
import sys
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from boundaries import Subject, refused_values
from harness.connection import HOST, Connection
from harness.server import Server, plain_bus_directives, reserve_port, temporary_folder
from harness.waiting import ServerFailure

TOPICS = ["commands", "options", "ACL categories", "directives", "values", "INFO fields", "CLUSTER INFO fields"]
# These fields depend on the commands that have run.
COUNTERS = ("cmdstat_", "errorstat_", "latency_percentiles_")

# A topic and a name.
Gap = tuple[str, str]


def pairs(reply: list[Any]) -> dict[str, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True))


def tokens(docs: dict[str, Any]) -> set[str]:
    own = {docs["token"].upper()} if "token" in docs else set()
    return own.union(*(tokens(pairs(argument)) for argument in docs.get("arguments", [])))


def options_by_command(reply: list[Any]) -> dict[str, set[str]]:
    found = {}
    for name, docs in pairs(reply).items():
        found[name.upper().replace("|", " ")] = tokens(pairs(docs))
        found |= options_by_command(pairs(docs).get("subcommands", []))
    return found


def command_gaps(ours: Connection, theirs: Connection) -> Iterator[Gap]:
    known = options_by_command(ours.call("COMMAND", "DOCS"))
    for name, options in options_by_command(theirs.call("COMMAND", "DOCS")).items():
        if name in known:
            yield from (("options", f"{name} {option}") for option in options - known[name])
        else:
            yield "commands", name
    yield from (("ACL categories", name) for name in set(theirs.call("ACL", "CAT")) - set(ours.call("ACL", "CAT")))


def field_gaps(ours: Connection, theirs: Connection, topic: str, *command: str) -> Iterator[Gap]:
    known, wanted = (set(re.findall(r"^([^#\s:]+):", side.call(*command), re.MULTILINE)) for side in (ours, theirs))
    return ((topic, name) for name in wanted - known if not name.startswith(COUNTERS))


def refusal(connection: Connection, name: str, value: str) -> str:
    """Returns why CONFIG SET refuses a value, if it does. A second, invalid directive keeps it from being applied."""
    other = "hz" if name == "timeout" else "timeout"
    try:
        connection.call("CONFIG", "SET", name, value, other, "?")
    except ServerFailure as error:
        return "" if f"'{other}'" in str(error) else str(error)
    raise ServerFailure("CONFIG SET accepts an invalid value")


def defaults(server: Connection) -> dict[str, str]:
    # The file also gets the directives that no pattern shows.
    server.call("DEBUG", "CONFIG-REWRITE-FORCE-ALL")
    saved = re.findall(r"^[\w.-]+", Path(server.info()["config_file"]).read_text(), re.MULTILINE)
    return pairs(server.call("CONFIG", "GET", "*", *saved))


def directive_gaps(ours: Connection, theirs: Connection) -> Iterator[Gap]:
    for name, default in defaults(theirs).items():
        if not ours.call("CONFIG", "GET", name):
            yield "directives", name
            continue
        choices = refusal(theirs, name, "?").partition("one of the following: ")[2]
        usual = ["yes", "no"] if default in ("yes", "no") else [default]
        for value in choices.split(", ") if choices else usual:
            if refusal(ours, name, value) and not refusal(theirs, name, value):
                yield "values", f"{name} {value}"


def start_sentinel(cleanup: ExitStack, program: Path, directives: list[str]) -> Server:
    config, port = temporary_folder(cleanup) / "sentinel.conf", reserve_port(cleanup)
    config.write_text("\n".join([f"bind {HOST}", f"port {port}", *directives, ""]))
    return Server(cleanup, program, config, port, "--sentinel")


def common_directives(modules: list[Path]) -> list[str]:
    return ["enable-debug-command yes", *(f'loadmodule "{path.absolute()}"' for path in modules)]


def identity_of(server: Connection) -> list[str]:
    return ["server-identity valkey"] if "valkey_version" in server.info() else []


def boundary_gaps(cleanup: ExitStack, balas: Path, other: Path, modules: list[Path]) -> Iterator[Gap]:
    directives = [*common_directives(modules), 'save ""']
    with closing(Server.temporary(cleanup, other, directives).connect()) as connection:
        known, identity = defaults(connection), identity_of(connection)
    ours, theirs = Subject(cleanup, balas, directives + identity), Subject(cleanup, other, directives)
    yield from (("directives", name) for name in known if not ours.connection.call("CONFIG", "GET", name))
    yield from (("values", line) for line in refused_values(ours, theirs, known))


def gaps(cleanup: ExitStack, balas: Path, other: Path, modules: list[Path]) -> Iterator[Gap]:
    def connect(server: Server) -> Connection:
        return cleanup.enter_context(closing(server.connect()))

    for in_cluster in ("no", "yes"):
        directives = [*common_directives(modules), "appendonly yes", f"cluster-enabled {in_cluster}"]
        theirs = connect(Server.temporary(cleanup, other, [*directives, *plain_bus_directives(other)]))
        identity = identity_of(theirs)
        ours = connect(Server.temporary(cleanup, balas, directives + identity))
        yield from field_gaps(ours, theirs, "INFO fields", "INFO", "everything")
    yield from field_gaps(ours, theirs, "CLUSTER INFO fields", "CLUSTER", "INFO")
    yield from command_gaps(ours, theirs)
    yield from directive_gaps(ours, theirs)

    ours, theirs = connect(start_sentinel(cleanup, balas, identity)), connect(start_sentinel(cleanup, other, []))
    yield from field_gaps(ours, theirs, "INFO fields", "INFO", "sentinel")
    yield from command_gaps(ours, theirs)
    for name in pairs(theirs.call("SENTINEL", "CONFIG", "GET", "*")):
        if not ours.call("SENTINEL", "CONFIG", "GET", name):
            yield "directives", f"sentinel {name}"


def program(name: str) -> Path:
    if path := shutil.which(name):
        return Path(path).absolute()
    raise argparse.ArgumentTypeError(f"{name} is no program")


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/compare/missing", description=__doc__)
    parser.add_argument("balas", type=program, help="the program of Balas")
    parser.add_argument("server", type=program, help="Redis 7 or later, Valkey, or another release of Balas")
    parser.add_argument("--module", type=Path, action="append", default=[], help="a library that the server loads")
    parser.add_argument(
        "--boundaries", action="store_true", help="compare only directives, with values at their limits"
    )
    arguments = parser.parse_args()
    find, topics = (boundary_gaps, ["directives", "values"]) if arguments.boundaries else (gaps, TOPICS)
    found = defaultdict(set)
    try:
        with ExitStack() as cleanup:
            for topic, name in find(cleanup, arguments.balas, arguments.server, arguments.module):
                found[topic].add(name)
    except (ServerFailure, OSError) as error:
        parser.exit(2, f"The comparison has failed: {error}\n")
    for topic in topics:
        print(f"Missing {topic}: {len(found[topic])}", *sorted(found[topic]), sep="\n  ")
    return int(any(found.values()))


if __name__ == "__main__":
    sys.exit(main())
