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
    Scripts,
    Searcher,
    SlowReader,
    Subscribers,
    Trackers,
    Visitors,
    Workers,
)
from data import HASH, SORTED_SET, STREAM, STRING, Data, Expiry, Layout
from events import EVENTS, ExpiryWave
from scenario import Part, Scenario
from settings import MemoryLimit, Settings
from snapshots import FullSync, Rewrite, Save


def _another(kinds: Sequence[type[Part]], scenario: Scenario, rng: Random) -> tuple[Part, ...]:
    """Returns one part that fits and is of a new kind, if there is any."""
    parts = [kind.draw(rng) for kind in kinds if not scenario.has(kind)]
    fitting = [part for part in parts if part.fits(scenario)]
    return (rng.choice(fitting),) if fitting else ()


def draw(seed: int, of_modules: bool, has_index: bool) -> Scenario:
    rng = Random(seed)
    data = Data.draw(rng, of_modules)
    if has_index:
        data = replace(data, type=HASH)
    scenario = Scenario(data, Settings.draw(rng, data), (Searcher.draw(rng),) if has_index else ())
    # Most pressure needs writes.
    for kinds in [WRITERS if rng.random() < 0.8 else CLIENTS, *[CLIENTS] * rng.randint(0, 2)]:
        scenario = replace(scenario, clients=scenario.clients + _another(kinds, scenario, rng))
    for _ in range(rng.choice([0, 1, 1, 1, 1, 2, 2])):
        scenario = replace(scenario, events=scenario.events + _another(EVENTS, scenario, rng))
    return scenario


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
        (Adder(share=0.2, depth=1), Workers(queues=10)),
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
]
