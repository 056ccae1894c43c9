"""The keys of one client: the writes to them, and how they are read as the cells of `model.py`."""

import binascii
import itertools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass
from random import Random

from faults.client import Client
from harness.connection import Command
from harness.waiting import ServerFailure
from migrate.model import EXPIRY, Cell, Contents, Write

SLOTS = 16384
DATABASES = 3
# In the year 2100.
FAR_EXPIRY_MS = 4_102_444_800_000
# Keys and fields with this time to live have expired when the contents are read.
SHORT_TTL_MS = 200
SMALL_KEYS = 40
COUNTER_BITS = 48
GROUP = "group"
SCRIPT = "redis.call('HINCRBY', KEYS[1], ARGV[1], ARGV[2]) return redis.call('RPUSH', KEYS[2], ARGV[1])"
# The parts of a cell, beside the elements.
VALUE, LAST_DELIVERED = "value", "last delivered"
# The value of a cell that is an element: how often it occurs.
ONCE = "1"


@dataclass(frozen=True)
class Size:
    elements: int
    element_bytes: int
    string_bytes: int


SMALL = Size(10, 8, 100)
LARGE = Size(1200, 200, 1_200_000)


def slot_of(tag: str) -> int:
    return binascii.crc_hqx(tag.encode(), 0) % SLOTS


def tags_in(first: int, last: int) -> Iterator[str]:
    return (tag for tag in map("t{}".format, itertools.count()) if first <= slot_of(tag) <= last)


@dataclass(frozen=True)
class KeySet:
    """The keys with one hash tag in one database. Their names say their kind: `{tag}hash`, `{tag}string:7`."""

    tag: str
    database: int
    size: Size = SMALL

    def __str__(self) -> str:
        return f"slot {self.slot} of database {self.database}"

    @property
    def slot(self) -> int:
        return slot_of(self.tag)

    @property
    def ordered_keys(self) -> list[str]:
        return [self.key("list"), self.key("text")]

    def key(self, name: str) -> str:
        return f"{{{self.tag}}}{name}"

    def connect(self, host: str, timeout_seconds: float) -> Client:
        client = Client(host, timeout_seconds)
        try:
            client.ask("SELECT", self.database)
        except (OSError, ServerFailure):
            client.close()
            raise
        return client


class Writes:
    """Makes the writes to a set of keys. Each has a number of its own, from which its values follow."""

    def __init__(self, keys: KeySet, rng: Random) -> None:
        self._keys, self._key, self._rng = keys, keys.key, rng
        # The numbers of the elements that each collection has got.
        self._added: dict[str, list[int]] = {}
        self._numbers = itertools.count(1)

    def first(self) -> list[Write]:
        """Returns the writes that create the keys."""
        writes = [Write([["XGROUP", "CREATE", self._key("stream"), GROUP, 0, "MKSTREAM"]], {})]
        for add in (self._rpush, self._append, self._sadd, self._zincrby, self._hsetex, self._xadd):
            writes += [add(number) for number in itertools.islice(self._numbers, self._keys.size.elements)]
        for number in itertools.islice(self._numbers, SMALL_KEYS):
            writes.append(self._set_with_expiry(number) if number % 2 else self._set(number))
        return [*writes, self._set_large(next(self._numbers))]

    def next(self) -> Write:
        kinds: list[Callable[[int], Write]] = [
            *(self._set, self._set_with_expiry, self._set_briefly, self._delete, self._rename, self._append),
            *(self._incrby, self._rpush, self._lrem, self._sadd, self._srem, self._zincrby, self._zrem),
            *(self._hset, self._hsetex, self._hset_briefly, self._hpersist, self._hdel),
            *(self._xadd, self._xack, self._xdel, self._expire_collection, self._script),
        ]
        kind = self._set_large if self._rng.random() < 0.002 else self._rng.choice(kinds)
        return kind(next(self._numbers))

    def any_string(self) -> Cell:
        return self._string(self._rng.randrange(SMALL_KEYS)), VALUE

    def _string(self, number: int) -> str:
        return self._key(f"string:{number % SMALL_KEYS}")

    def _element(self, number: int) -> str:
        return str(number).zfill(self._keys.size.element_bytes)

    def _new(self, name: str, number: int) -> Cell:
        self._added.setdefault(name, []).append(number)
        return self._key(name), self._element(number)

    def _old_number(self, name: str) -> int:
        """Spares the first element, so that no collection vanishes with its expiry time."""
        return self._rng.choice(self._added[name][1:])

    def _old(self, name: str) -> Cell:
        return self._key(name), self._element(self._old_number(name))

    def _set(self, number: int) -> Write:
        key = self._string(number)
        return Write([["SET", key, number]], {(key, VALUE): str(number), (key, EXPIRY): None})

    def _set_with_expiry(self, number: int) -> Write:
        key, expiry = self._string(number), str(FAR_EXPIRY_MS + number)
        return Write([["SET", key, number, "PXAT", expiry]], {(key, VALUE): str(number), (key, EXPIRY): expiry})

    def _set_briefly(self, number: int) -> Write:
        key = self._key(f"string:brief{number}")
        return Write([["SET", key, number, "PX", SHORT_TTL_MS]], {(key, VALUE): None})

    def _set_large(self, number: int) -> Write:
        key, length = self._key("string:large"), self._keys.size.string_bytes
        value = Random(number).randbytes(length // 2).hex()
        return Write([["SET", key, value]], {(key, VALUE): value})

    def _delete(self, number: int) -> Write:
        key = self._string(number)
        return Write([["DEL", key]], {(key, VALUE): None, (key, EXPIRY): None})

    def _rename(self, number: int) -> Write:
        old, new = self._key("string:renamed"), self._string(number)
        effects = {(old, VALUE): None, (new, VALUE): str(number), (new, EXPIRY): None}
        return Write([["SET", old, number], ["RENAME", old, new]], effects)

    def _append(self, number: int) -> Write:
        key, element = cell = self._new("text", number)
        return Write([["APPEND", key, f"{element},"]], {cell: ONCE})

    def _incrby(self, number: int) -> Write:
        key, bit = self._key(f"counter:{number // COUNTER_BITS}"), number % COUNTER_BITS
        return Write([["INCRBY", key, 1 << bit]], {(key, f"bit {bit}"): ONCE})

    def _rpush(self, number: int) -> Write:
        cell = self._new("list", number)
        return Write([["RPUSH", *cell]], {cell: ONCE})

    def _lrem(self, _: int) -> Write:
        key, element = cell = self._old("list")
        return Write([["LREM", key, 1, element]], {cell: None})

    def _sadd(self, number: int) -> Write:
        cell = self._new("set", number)
        return Write([["SADD", *cell]], {cell: ONCE})

    def _srem(self, _: int) -> Write:
        cell = self._old("set")
        return Write([["SREM", *cell]], {cell: None})

    def _zincrby(self, number: int) -> Write:
        key, member = cell = self._new("zset", number)
        return Write([["ZINCRBY", key, number, member]], {cell: str(number)})

    def _zrem(self, _: int) -> Write:
        cell = self._old("zset")
        return Write([["ZREM", *cell]], {cell: None})

    def _hset(self, number: int) -> Write:
        cell = self._old("hash")
        return Write([["HSET", *cell, number]], {cell: str(number), _expiry_of(cell): None})

    def _hsetex(self, number: int) -> Write:
        (key, name), expiry = self._new("hash", number), str(FAR_EXPIRY_MS + number)
        effects = {(key, name): str(number), _expiry_of((key, name)): expiry}
        return Write([["HSETEX", key, "PXAT", expiry, "FIELDS", 1, name, number]], effects)

    def _hset_briefly(self, number: int) -> Write:
        key, name = self._key("hash"), self._element(number)
        commands: list[Command] = [["HSET", key, name, number], ["HPEXPIRE", key, SHORT_TTL_MS, "FIELDS", 1, name]]
        return Write(commands, {(key, name): None})

    def _hpersist(self, _: int) -> Write:
        key, name = cell = self._old("hash")
        return Write([["HPERSIST", key, "FIELDS", 1, name]], {_expiry_of(cell): None})

    def _hdel(self, _: int) -> Write:
        cell = self._old("hash")
        return Write([["HDEL", *cell]], {cell: None, _expiry_of(cell): None})

    def _xadd(self, number: int) -> Write:
        (key, value), entry, consumer = self._new("stream", number), f"{number}-0", f"consumer{number % 3}"
        commands: list[Command] = [
            ["XADD", key, entry, "field", value],
            ["XREADGROUP", "GROUP", GROUP, consumer, "STREAMS", key, ">"],
        ]
        return Write(commands, {(key, entry): value, (key, f"{entry} pending"): consumer, (key, LAST_DELIVERED): entry})

    def _xack(self, _: int) -> Write:
        key, entry = self._key("stream"), f"{self._old_number('stream')}-0"
        return Write([["XACK", key, GROUP, entry]], {(key, f"{entry} pending"): None})

    def _xdel(self, _: int) -> Write:
        """Acknowledges the entry first, because commands cannot rebuild a pending entry that is deleted."""
        key, entry = self._key("stream"), f"{self._old_number('stream')}-0"
        effects = {(key, entry): None, (key, f"{entry} pending"): None}
        return Write([["XACK", key, GROUP, entry], ["XDEL", key, entry]], effects)

    def _expire_collection(self, number: int) -> Write:
        key, expiry = self._key(self._rng.choice(list(self._added))), str(FAR_EXPIRY_MS + number)
        return Write([["PEXPIREAT", key, expiry]], {(key, EXPIRY): expiry})

    def _script(self, number: int) -> Write:
        in_hash, in_list = self._new("hash", number), self._new("list", number)
        command: Command = ["EVAL", SCRIPT, 2, in_hash[0], in_list[0], in_list[1], number]
        return Write([command], {in_hash: str(number), in_list: ONCE})


def _expiry_of(field: Cell) -> Cell:
    return field[0], f"{field[1]} {EXPIRY}"


Parts = Iterable[tuple[str, str]]


def _counted(elements: Iterable[str]) -> Parts:
    return [(element, str(count)) for element, count in Counter(elements).items()]


def _pairs(words: list[str]) -> Parts:
    return zip(words[::2], words[1::2], strict=True)


def _bits(words: list[str]) -> Parts:
    return [(f"bit {bit}", ONCE) for word in words for bit in range(64) if int(word) >> bit & 1]


# For each kind of key: the command that reads it, its arguments after the key, and the meaning of its reply.
READERS: dict[str, tuple[str, Command, Callable[[list[str]], Parts]]] = {
    "string": ("GET", [], lambda words: [(VALUE, word) for word in words]),
    "text": ("GET", [], lambda words: _counted("".join(words).split(",")[:-1])),
    "counter": ("GET", [], _bits),
    "list": ("LRANGE", [0, -1], _counted),
    "set": ("SMEMBERS", [], _counted),
    "zset": ("ZRANGE", [0, -1, "WITHSCORES"], _pairs),
    "hash": ("HGETALL", [], _pairs),
    "stream": ("XRANGE", ["-", "+"], lambda words: zip(words[::3], words[2::3], strict=True)),
}


def _read_field_expiries(client: Client, key: str, contents: Contents) -> Contents:
    names = [name for owner, name in contents if owner == key and name != EXPIRY]
    times = client.ask("HPEXPIRETIME", key, "FIELDS", len(names), *names) if names else []
    return {_expiry_of((key, name)): time for name, time in zip(names, times, strict=True) if int(time) > 0}


def _read_group(client: Client, key: str) -> Contents:
    group = client.ask("XINFO", "GROUPS", key)
    if not group:
        return {}
    pending = client.ask("XPENDING", key, GROUP, "-", "+", 1_000_000)
    contents = {
        (key, f"{entry} pending"): consumer for entry, consumer in zip(pending[::4], pending[1::4], strict=True)
    }
    return contents | {(key, LAST_DELIVERED): group[group.index("last-delivered-id") + 1]}


def read_contents(keys: KeySet, host: str, timeout_seconds: float) -> Contents:
    contents: Contents = {}
    with closing(keys.connect(host, timeout_seconds)) as client:
        client.ask("READONLY")
        names = client.ask("KEYS", keys.key("*"))
        readers = [READERS[name.partition("}")[2].partition(":")[0]] for name in names]
        replies = client.ask_all([[reader[0], name, *reader[1]] for name, reader in zip(names, readers, strict=True)])
        expiries = client.ask_all([["PEXPIRETIME", name] for name in names])
        for name, reader, reply, (expiry,) in zip(names, readers, replies, expiries, strict=True):
            contents |= {(name, part): value for part, value in reader[2](reply)}
            contents |= {(name, EXPIRY): expiry} if int(expiry) > 0 else {}
        contents |= _read_field_expiries(client, keys.key("hash"), contents)
        return contents | (_read_group(client, keys.key("stream")) if keys.key("stream") in names else {})
