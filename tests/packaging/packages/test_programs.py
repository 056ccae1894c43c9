"""Runs pytest and Node.js as a user does, also with the examples of the manual."""

import json
import os
import signal
import subprocess
from importlib.metadata import metadata
from pathlib import Path

import pytest

import manual
from harness.waiting import wait_until

PYTEST = ("python", "-m", "pytest", "-p", "no:cacheprovider")
EXAMPLES = manual.blocks_of("docs/start/testing.md") + manual.section("README.md", "Features", "python")


def run(*command: str | Path, code: int = 0) -> str:
    result = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    assert result.returncode == code, result.stdout + result.stderr
    return result.stdout + result.stderr


def write(name: str, text: str) -> Path:
    """Creates a file beside node_modules."""
    path = Path(__file__).with_name(name)
    path.write_text(text)
    return path


@pytest.mark.parametrize("block", EXAMPLES, ids=lambda block: block.place)
def test_the_manual(block: manual.Block) -> None:
    if block.language == "python":
        run(*PYTEST, write(f"example_{EXAMPLES.index(block)}.py", block.text))
    elif block.language == "js":
        run("node", "--test", write(f"example_{EXAMPLES.index(block)}.mjs", block.text))
    else:
        assert not block.missing_output(run("/bin/sh", "-ec", "\n".join(block.commands)))


def test_the_npm_package() -> None:
    run("node", "--test", "api.test.mjs")
    assert run("node_modules/.bin/balas", "--version") == run("balas", "--version")


def test_invalid_requests_get_an_error() -> None:
    lines = [b"\xff", b"{}", b'{"command": "kill", "port": 0}', b'{"command": "failover"}', b'{"command": "reset"}']
    output = subprocess.check_output(["balas", "cluster", "control", "--standalone"], input=b"\n".join(lines))
    assert [key for line in output.splitlines() for key in json.loads(line)] == ["result", *["error"] * 4, "result"]


def test_the_metadata_names_the_licenses_of_the_binary() -> None:
    expression = metadata("balas")["License-Expression"]
    (manifest,) = Path("node_modules").glob("balas-linux-*/package.json")
    assert json.loads(manifest.read_text())["license"] == expression
    assert {"MIT", "ISC", "BSD-3-Clause"} < set(expression.split(" AND "))


def test_other_platforms_are_sent_to_the_image() -> None:
    options = ["--no-index", "--find-links=files", "--platform=macosx_14_0_arm64", "--no-deps", "--target=macos"]
    run("python", "-m", "pip", "install", *options, "balas")
    python = "import sys; sys.path.insert(0, 'macos'); import balas; balas.Server()"
    node = "Object.defineProperty(process, 'platform', { value: 'darwin' }); require('balas').Server.start()"
    for command in ("python", "-c", python), ("node", "-e", node):
        assert "use the container image `balas`" in run(*command, code=1)


FAILING = """
import redis

def test_stops(balas_server):
    balas_server.stop()

def test_passes(balas_server):
    redis.from_url(balas_server.url).eval("redis.log(redis.LOG_WARNING, 'test ' .. 1)", 0)

def test_fails(balas_server):
    assert redis.from_url(balas_server.url).eval("redis.log(redis.LOG_WARNING, 'test ' .. 2)", 0)
"""


def test_a_failure_shows_its_own_part_of_the_log() -> None:
    output = run(*PYTEST, write("failing.py", FAILING), code=1)
    assert "1 failed, 2 passed" in output
    assert "# test 2" in output
    assert "# test 1" not in output


# The fork keeps the input of `balas cluster control` open, until its own input ends.
KILLED = """
import os, pathlib, signal

def test_is_killed(balas_server):
    balas_server.node.pause()
    pathlib.Path("killed.txt").write_text(f"{balas_server.directory}\\n/proc/{balas_server.node.pid()}")
    if os.fork():
        os.kill(os.getpid(), signal.SIGKILL)
    os.read(0, 1)
    os._exit(0)
"""


def test_nothing_remains_after_pytest_is_killed() -> None:
    with subprocess.Popen([*PYTEST, "-s", write("killed.py", KILLED)], stdin=subprocess.PIPE) as process:
        assert process.wait() == -signal.SIGKILL
        paths = Path("killed.txt").read_text().splitlines()
        wait_until("the node and its files are gone", lambda: not any(map(os.path.exists, paths)))
