"""Runs each test with each protection, in parallel, and checks that no recipe of the manual is left out.

Each test has namespaces of its own. So it can use the addresses and ports of the manual, and its daemons exit with it.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import manual
from harness.process import UNSHARE
from harness.store import SEAWEEDFS
from support import PEERS, GroupRecipe, Protection, Recipe

# The shell stays the first process, because it collects the daemons that exit. Files are in memory, so no sync waits.
SETUP = 'ip link set lo up && ip address add 10.0.0.0/24 dev lo && mount -t tmpfs tmpfs "$TMPDIR" && "$@"; exit'
# The tests mostly wait for timeouts.
TESTS_PER_CORE = 5


def in_namespaces(*command: str, **variables: str) -> subprocess.CompletedProcess[str]:
    with tempfile.TemporaryDirectory(prefix="balas-recipes-") as directory:
        environment = os.environ | variables | {"TMPDIR": directory}
        return subprocess.run(
            [*UNSHARE, "bash", "-c", SETUP, "-", *command], env=environment, capture_output=True, text=True, check=False
        )


def missing_requirement() -> str | None:
    programs = ["unshare", "nsenter", "mount", "ip", "nft", "openssl", "redis-server", "redis-cli", "redis-benchmark"]
    programs += [str(PEERS / "valkey9/bin/valkey-server"), str(PEERS / SEAWEEDFS)]
    if missing := [program for program in programs if not shutil.which(program)]:
        return ", ".join(missing)
    if in_namespaces("true").returncode:
        return "the right to create namespaces"
    return None


def tests_in(suite: unittest.TestSuite) -> Iterator[Recipe]:
    for test in suite:
        if isinstance(test, unittest.TestSuite):
            yield from tests_in(test)
        else:
            assert isinstance(test, Recipe), f"{test} cannot be loaded"
            yield test


def passes(test: Recipe, protection: Protection, record: Path) -> bool:
    began = time.monotonic()
    command = [sys.executable, "-B", "-m", "unittest", test.id()]
    result = in_namespaces(*command, RECIPE_PROTECTION=protection.value, RECIPE_RECORD=str(record))
    verdict = f"FAILED\n{result.stdout}{result.stderr}" if result.returncode else "ok"
    print(f"{test.id()} {protection.value} ({time.monotonic() - began:.0f} s) {verdict}", flush=True)
    return result.returncode == 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/recipes/run", description="Runs the command blocks of the manual.")
    parser.add_argument("selection", nargs="?", default="", help="a part of the names of tests, such as test_backup")
    parser.add_argument(
        "--all", action="store_true", help="also run groups with only a password, and servers with none"
    )
    parser.add_argument("--requirements", action="store_true", help="only tell what is missing on this machine")
    options = parser.parse_args()
    if missing := missing_requirement():
        print(f"missing: {missing}")
        return 1
    if options.requirements:
        return 0
    selection = options.selection
    runs = [
        (test, protection)
        for test in tests_in(unittest.defaultTestLoader.discover("."))
        for protection in test.protections + (test.further_protections if options.all else ())
        if selection in f"{test.id()} {protection.value}"
    ]
    assert runs, f"no test has {selection!r} in its name"
    with (
        tempfile.NamedTemporaryFile() as file,
        ThreadPoolExecutor(TESTS_PER_CORE * len(os.sched_getaffinity(0))) as pool,
    ):
        record = Path(file.name)
        results: list[bool] = []
        # Idle nodes take CPU time, too. So the short tests wait until the clusters are gone, and do not prolong them.
        for is_group in (True, False):
            part = [run for run in runs if isinstance(run[0], GroupRecipe) == is_group]
            results += pool.map(lambda run: passes(run[0], run[1], record), part)
        ran = record.read_text().split()
    left_out = [] if selection else [block.place for block in manual.recipes() if block.place not in ran]
    for place in left_out:
        print(f"no test has run {place}")
    print(f"{sum(results)} of {len(results)} passed")
    return 0 if all(results) and not left_out else 1


if __name__ == "__main__":
    sys.exit(main())
