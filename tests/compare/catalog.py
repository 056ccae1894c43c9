"""The scenarios: one for each seed, and the fixed ones of `--quick`."""

from collections.abc import Sequence
from dataclasses import replace
from random import Random

from clients import (
    CLIENTS,
    WRITERS,
    Adder,
    CachingReader,
    Changer,
    HotKeys,
    Idlers,
    Reader,
    Scripts,
    Searcher,
    Sessions,
    SlowReader,
    Subscribers,
    Trackers,
    Visitors,
    Workers,
)
from commands import Commands, Sweep
from computed import INCREMENTS, JOB_KEYS, ComputingScripts
from data import AGING_TYPES, HASH, LAYOUTS, SORTED_SET, STREAM, STRING, Data, Expiry, Layout
from events import EVENTS, ExpiryWave
from interruptions import BrokenLink, Restart
from producers import PRODUCERS
from scenario import Part, Scenario
from settings import NO_SAVES, MemoryLimit, Settings
from snapshots import FullSync, Rewrite, Save
from tables import Tables


def _another(kinds: Sequence[type[Part]], scenario: Scenario, rng: Random) -> tuple[Part, ...]:
    """Returns one part that fits and is of a new kind, if there is any."""
    parts = [kind.draw(rng) for kind in kinds if not scenario.has(kind)]
    fitting = [part for part in parts if part.fits(scenario)]
    return (rng.choice(fitting),) if fitting else ()


def _mixture(scenario: Scenario, rng: Random, tables: Tables) -> Scenario:
    if rng.random() < 0.2:
        scenario = replace(scenario, clients=(*scenario.clients, Commands.from_tables(rng, tables)))
    # Most pressure needs writes.
    for kinds in [WRITERS if rng.random() < 0.8 else CLIENTS, *[CLIENTS] * rng.randint(0, 3)]:
        scenario = replace(scenario, clients=scenario.clients + _another(kinds, scenario, rng))
    for _ in range(rng.choice([0, 1, 1, 1, 1, 2, 2])):
        scenario = replace(scenario, events=scenario.events + _another(EVENTS, scenario, rng))
    return scenario


def _sweep(scenario: Scenario, rng: Random, tables: Tables) -> Scenario:
    data = replace(scenario.data, layout=Layout(2000, 1, 16))
    settings = replace(scenario.settings, limit=None, appendfsync=None, has_replica=False, save=NO_SAVES)
    idlers = [Idlers.draw(rng)] if rng.random() < 0.5 else []
    return Scenario(data, settings, (*idlers, Sweep.from_tables(rng, tables)))


def _cache(scenario: Scenario, rng: Random, _: Tables) -> Scenario:
    data = replace(scenario.data, layout=rng.choice([layout for layout in LAYOUTS if layout.keys >= HotKeys.MIN_KEYS]))
    settings = replace(scenario.settings, limit=MemoryLimit(rng.choice(["allkeys-lru", "allkeys-lfu"])))
    scenario = Scenario(data, settings, (HotKeys(),))
    return replace(scenario, events=_another([Restart] if rng.random() < 0.7 else EVENTS, scenario, rng))


def _replicated(scenario: Scenario, rng: Random, _: Tables) -> Scenario:
    aof = rng.choice(["everysec", scenario.settings.appendfsync])
    scenario = replace(
        scenario, settings=replace(scenario.settings, is_cluster=False, has_replica=True, appendfsync=aof)
    )
    scenario = replace(scenario, clients=_another(CLIENTS, scenario, rng))
    return replace(scenario, events=(*_another([Restart], scenario, rng), BrokenLink()))


def _sessions(scenario: Scenario, rng: Random, _: Tables) -> Scenario:
    layout = rng.choice([Layout(8000, 1, 900), Layout(8000, 20, 40), Layout(1200, 1, 6000)])
    data, settings = (
        replace(scenario.data, layout=layout, expiry=Expiry.KEYS),
        replace(scenario.settings, save=NO_SAVES),
    )
    snapshots: list[Part] = [Save(is_disk_slow=True), Rewrite(is_disk_slow=True), FullSync(is_diskless=True)]
    return Scenario(data, settings, (Sessions.draw(rng),), (rng.choice(snapshots),))


def _scripts(scenario: Scenario, rng: Random, _: Tables) -> Scenario:
    settings = replace(scenario.settings, io_threads=rng.choice(["1", "2", "4", "auto"]))
    scenario = replace(scenario, settings=settings, clients=(ComputingScripts.draw(rng),))
    return replace(scenario, clients=scenario.clients + _another(WRITERS, scenario, rng))


def _busy_host(scenario: Scenario, rng: Random, _: Tables) -> Scenario:
    data = replace(scenario.data, expiry=Expiry.NONE)
    # The servers get through different numbers of writes, so their files and evictions cannot be compared.
    settings = Settings(io_threads=scenario.settings.io_threads, competitors=rng.choice([1, 2, 3]))
    return Scenario(data, settings, (rng.choice(PRODUCERS).draw(rng),))


# A mixture would rarely have all the parts that the others need.
THEMES = {_mixture: 4, _sessions: 1, _sweep: 3, _cache: 1, _replicated: 1, _scripts: 1, _busy_host: 1}


def draw(seed: int, tables: Tables, of_modules: bool, has_index: bool) -> Scenario:
    rng = Random(seed)
    data = Data.draw(rng, of_modules)
    if has_index:
        data = replace(data, type=HASH)
    data = replace(data, is_aged=seed % 3 == 0 and data.type in AGING_TYPES)
    scenario = Scenario(data, Settings.draw(rng, data, tables))
    if has_index:
        return _mixture(replace(scenario, clients=(Searcher.draw(rng),)), rng, tables)
    [theme] = rng.choices(list(THEMES), list(THEMES.values()))
    return theme(scenario, rng, tables)


QUICK_SIZE = 3
QUICK = [
    Scenario(
        Data(STRING, Layout(10_000, 1, 1000), Expiry.KEYS),
        Settings(MemoryLimit("volatile-lru")),
        (Adder(share=0.2, depth=16), CachingReader(share=0.1, depth=16)),
        (FullSync(is_diskless=True),),
    ),
    Scenario(
        Data(HASH, Layout(200, 5, 10_000)),
        Settings(MemoryLimit("allkeys-lfu"), appendfsync="everysec", io_threads="2"),
        (Adder(share=0.2, depth=1), Workers(queues=10), ComputingScripts(JOB_KEYS[2], INCREMENTS[-1], False)),
        (Rewrite(is_disk_slow=True),),
    ),
    Scenario(
        Data(SORTED_SET, Layout(2, 20_000, 12)),
        Settings(MemoryLimit("noeviction", room_share=0.5), io_threads="auto"),
        (Scripts(share=0.05, depth=16), Visitors(habit="read")),
        (Save(is_disk_slow=True),),
    ),
    Scenario(
        Data(STRING, Layout(15_000, 1, 16), key_prefix=b"long-name:" * 10),
        Settings(MemoryLimit("allkeys-random")),
        (Adder(share=0.4, depth=1000), Trackers(count=10)),
    ),
    Scenario(
        Data(STREAM, Layout(10, 1000, 1000)),
        Settings(is_cluster=True),
        (Changer(share=0.05, depth=16), SlowReader(share=0.4, has_limit=True), Subscribers(5, 10, is_slow=True)),
        (ExpiryWave(Layout(1, 10_000, 12), is_of_fields=True, is_read=False),),
    ),
    Scenario(
        Data(STRING, Layout(100, 1, 100)),
        Settings(appendfsync="everysec", has_replica=True),
        events=(Restart(is_of_replica=False), BrokenLink()),
    ),
    Scenario(
        Data(STRING, Layout(300, 1, 12_000), is_compressible=True),
        Settings(MemoryLimit("allkeys-lru", room_share=0.05), has_compression=True),
        (Adder(share=0.15, depth=1), Changer(share=1, depth=1), Reader(share=0.5, depth=16)),
    ),
]
