"""Asks the servers for their commands and directives, so that scenarios cover a new one as soon as both have it."""

import functools
import re
from contextlib import ExitStack, closing
from dataclasses import dataclass
from typing import Any

from harness.connection import Connection
from harness.waiting import ServerFailure
from program import Program

# These commands change the state of the connection or of the whole server. Clients and events of their own use them.
UNDRAWN_FLAGS = {"admin", "noscript"}
UNDRAWN_GROUPS = {"connection", "cluster"}
UNDRAWN_DIRECTIVES = [
    # Addresses, and effects on the machine.
    r"(^|-)port$|^(tls|rdma|oom-score)-|^protected-mode$",
    # The scenario sets these.
    r"^(maxmemory(-policy|-clients)?|appendonly|appendfsync|io-threads|repl-backlog-size)$",
    r"^(auto-aof-rewrite-percentage|repl-diskless-sync-delay|cluster-node-timeout)$|^shutdown-on-",
    # Their purpose is to refuse or end what the scenario does.
    r"^(timeout|maxclients|import-mode|min-\w+-to-write)$|buf(fer)?-limit$|-serve-stale-data$",
    # Other names of directives that are drawn.
    r"ziplist|slave",
]


@dataclass(frozen=True)
class Argument:
    """An argument as COMMAND DOCS describes it."""

    name: str
    type: str
    token: str | None
    flags: list[str]
    parts: list["Argument"]


@dataclass(frozen=True)
class Syntax:
    name: str
    group: str
    is_write: bool
    arguments: list[Argument]


@dataclass(frozen=True)
class Tables:
    commands: list[Syntax]
    # The values to try, by name.
    directives: dict[str, list[str]]


def _map(reply: list[Any]) -> dict[str, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True))


def _arguments(docs: dict[str, Any]) -> list[Argument]:
    rows = map(_map, docs.get("arguments", []))
    return [Argument(row["name"], row["type"], row.get("token"), row.get("flags", []), _arguments(row)) for row in rows]


def _syntax(stock: Connection, name: str) -> Syntax | None:
    docs = _map(stock.call("COMMAND", "DOCS", name)[1])
    [[_, _, flags, *_, key_specs, subcommands]] = stock.call("COMMAND", "INFO", name)
    syntax = Syntax(name.upper().replace("|", " "), docs["group"], "write" in flags, _arguments(docs))
    has_wide_effect = (syntax.is_write and not key_specs) or any(part.name == "host" for part in syntax.arguments)
    is_drawn = not (subcommands or has_wide_effect or UNDRAWN_FLAGS & set(flags) or syntax.group in UNDRAWN_GROUPS)
    return syntax if is_drawn else None


def _refusal(stock: Connection, name: str, value: str) -> str:
    try:
        stock.call("CONFIG", "SET", name, value)
    except ServerFailure as error:
        return str(error)
    return ""


def _values(stock: Connection, name: str, default: str) -> list[str]:
    """Returns other values than the default that stock accepts, if the directive is a switch, number or choice."""
    if re.fullmatch(r"-?\d+", default):
        number = int(default)
        values = [str(value) for value in ((number // 4, number * 4) if number > 0 else (1, 16))]
    elif re.fullmatch(r"[a-z-]+", default):
        values = ["yes", "no", *_refusal(stock, name, "?").partition("following: ")[2].split(", ")]
    else:
        return []
    accepted = [value for value in sorted(set(values) - {default, ""}) if not _refusal(stock, name, value)]
    _refusal(stock, name, default)
    return accepted


@functools.cache
def common_tables(*programs: Program) -> Tables:
    """Takes Balas and a stock server. The latter is the specification."""
    with ExitStack() as cleanup:
        ours, stock = (cleanup.enter_context(closing(program.start(cleanup).connect())) for program in programs)
        commands = set(ours.call("COMMAND", "LIST")) & set(stock.call("COMMAND", "LIST"))
        directives = {
            name: values
            for name, default in sorted(_map(stock.call("CONFIG", "GET", "*")).items())
            if not re.search("|".join(UNDRAWN_DIRECTIVES), name)
            and ours.call("CONFIG", "GET", name)
            and (values := _values(stock, name, default))
        }
        return Tables([syntax for name in sorted(commands) if (syntax := _syntax(stock, name))], directives)
