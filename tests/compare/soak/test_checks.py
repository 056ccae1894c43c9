"""Plants bugs in short histories. In tests/compare, run `python3 -B -m unittest soak.test_checks`."""

import math
import unittest

from soak.checks import Lists, Transaction, check_lists, has_grown


def lists(text: str) -> Lists:
    """`ab,a` means that the list x has the values a and b, and the list y has a."""
    return dict(zip("xy", map(list, text.split(",")), strict=False))


def acknowledged(value: str, keys: str, sent: float, reads: str) -> Transaction:
    return Transaction(value, list(keys), sent, sent + 1, lists(reads))


A, B = acknowledged("a", "xy", 0, "a,a"), acknowledged("b", "xy", 2, "ab,ab")
U, V = (Transaction(value, ["x", "y"], 4, math.inf) for value in "uv")
# The transactions, the final lists, and the finding.
CASES = [
    ([A, B, U], "ab,ab", None),
    ([A, B, U], "abu,abu", None),
    ([A, B], "a,a", "lost"),
    ([A, B], "ab,a", "lost"),
    ([A, B, U], "abuu,abuu", "duplicated"),
    ([A, B, U], "abu,ab", "half-applied"),
    ([A], "ab,ab", "unexpected"),
    ([A, B], "ba,ba", "wrong read"),
    ([A, acknowledged("b", "x", 2, "a,a")], "ab,a", "wrong read"),
    ([A, acknowledged("b", "x", 2, "ab,")], "ab,a", "stale read"),
    ([U, V], "uv,vu", "reordered"),
    # The first transaction has seen one that was sent after its reply.
    ([acknowledged("a", "xy", 0, "ua,ua"), U], "ua,ua", "reordered"),
    # A read has seen half of a transaction.
    ([U, acknowledged("b", "x", 4, "ub,")], "ub,u", "reordered"),
    ([U, acknowledged("b", "x", 4, "b,u")], "bu,u", "reordered"),
]


class Checks(unittest.TestCase):
    def test_lists(self) -> None:
        for transactions, final, expected in CASES:
            with self.subTest(final=final, expected=expected):
                found = {name for name, _ in check_lists(transactions, lists(final))}
                self.assertEqual(found, {expected} if expected else set())

    def test_memory(self) -> None:
        for mebibytes, expected in [([1, 3, 5, 5, 5, 5, 5, 50, 5], False), ([1, 2, 3, 4, 5, 6], True), ([1], False)]:
            self.assertEqual(has_grown("used_memory", [size << 20 for size in mebibytes]), expected)
