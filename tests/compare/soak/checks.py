"""Judges the transactions on a group of lists, and the memory of a process. Nothing here does IO."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from statistics import median

# The growth that is allowed for each field of INFO.
GROWTH_BYTES = {"used_memory": 1 << 20, "used_memory_rss": 8 << 20}

# The values of each list, by key.
Lists = dict[str, list[str]]
# The name of a finding, and its details.
Finding = tuple[str, str]


@dataclass
class Transaction:
    """Appends a unique value to some lists, and then reads all lists of its group."""

    value: str
    keys: list[str]
    sent: float
    # Infinite if the outcome is unknown.
    acknowledged: float = math.inf
    reads: Lists = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.value} (sent at {self.sent:.3f} s, acknowledged at {self.acknowledged:.3f} s)"


def check_lists(transactions: Sequence[Transaction], final: Lists) -> list[Finding]:
    """Requires: no transaction was rejected. Each check assumes that the previous ones have passed."""
    for check in (_check_appends, _check_reads, _check_order):
        if findings := list(check(transactions, final)):
            return findings
    return []


def _check_appends(transactions: Sequence[Transaction], final: Lists) -> Iterator[Finding]:
    for key, values in final.items():
        for value in set(values) - {each.value for each in transactions if key in each.keys}:
            yield "unexpected", f"{value} is in {key}"
        for value in {value for value in values if values.count(value) > 1}:
            yield "duplicated", f"{value} is in {key} {values.count(value)} times"
    for transaction in transactions:
        missing = [key for key in transaction.keys if transaction.value not in final[key]]
        if missing and transaction.acknowledged < math.inf:
            yield "lost", f"{transaction} is not in {' '.join(missing)}"
        elif missing and missing != transaction.keys:
            yield "half-applied", f"{transaction} is not in {' '.join(missing)}"


def _check_reads(transactions: Sequence[Transaction], final: Lists) -> Iterator[Finding]:
    for reader in transactions:
        earlier = [each for each in transactions if each.acknowledged < reader.sent]
        for key, values in reader.reads.items():
            if values != final[key][: len(values)] or (key in reader.keys and values[-1:] != [reader.value]):
                yield "wrong read", f"{reader} has read {values} from {key}, which ends up as {final[key]}"
            elif missed := [each for each in earlier if key in each.keys and each.value not in values]:
                yield "stale read", f"{reader} has missed {missed[0]} in {key}"


def _check_order(transactions: Sequence[Transaction], final: Lists) -> Iterator[Finding]:
    """Looks for a cycle among the transactions that must precede each other."""
    order: TopologicalSorter[str] = TopologicalSorter()
    for values in final.values():
        for first, second in pairwise(values):
            order.add(second, first)
    for transaction in transactions:
        order.add(transaction.value, *(each.value for each in transactions if each.acknowledged < transaction.sent))
        for key in transaction.reads.keys() - transaction.keys:
            seen = transaction.reads[key]
            order.add(transaction.value, *seen[-1:])
            if len(seen) < len(final[key]):
                order.add(final[key][len(seen)], transaction.value)
    try:
        order.prepare()
    except CycleError as error:
        yield "reordered", f"each of these must precede the next: {' '.join(error.args[1])}"


def memory_levels(samples: Sequence[int]) -> tuple[int, int]:
    """Returns the medians of the second and the last third. In the first third, the backlog and buffers fill."""
    third = max(1, len(samples) // 3)
    return int(median(samples[-2 * third :][:third])), int(median(samples[-third:]))


def has_grown(metric: str, samples: Sequence[int]) -> bool:
    before, after = memory_levels(samples)
    return after - before > GROWTH_BYTES[metric]
