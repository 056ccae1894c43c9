"""The systemd units must be valid, and allow the system calls of the server."""

import grp
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

from harness import ROOT
from harness.process import Process, run
from harness.waiting import PATIENCE_SECONDS, wait_until
from support import BALAS

SINGLE = ROOT / "configs/systemd/balas.service"
TEMPLATE = ROOT / "configs/systemd/balas@.service"


def settings_of(unit: Path) -> list[str]:
    return [line for line in unit.read_text().splitlines() if line and not line.startswith("#")]


def allowed_calls(unit: Path) -> set[str]:
    listing = subprocess.check_output(["systemd-analyze", "syscall-filter"], text=True, stderr=subprocess.DEVNULL)
    blocks = (re.sub(r"#.*", "", block).split() for block in listing.split("\n\n"))
    groups = {words[0]: words[1:] for words in blocks if words}

    def expand(names: list[str]) -> set[str]:
        return {call for name in names for call in (expand(groups[name]) if name in groups else [name])}

    allowed: set[str] = set()
    for negation, names in re.findall(r"^SystemCallFilter=(~?)(.*)", unit.read_text(), re.MULTILINE):
        allowed = allowed - expand(names.split()) if negation else allowed | expand(names.split())
    return allowed


class Unit(unittest.TestCase):
    def test_systemd_accepts_the_units(self) -> None:
        for unit in (SINGLE, TEMPLATE):
            with self.subTest(unit.name), tempfile.TemporaryDirectory(prefix="balas-unit-") as folder:
                copy = Path(folder, unit.name)
                copy.write_text(unit.read_text().replace("/usr/bin/balas", BALAS))
                # An unknown setting is only a warning, which names the unit.
                output = subprocess.check_output(["systemd-analyze", "verify", copy], stderr=subprocess.STDOUT)
                self.assertNotIn(b"balas", output)

    def test_the_template_differs_only_in_the_names_of_its_files(self) -> None:
        pairs = zip(settings_of(SINGLE), settings_of(TEMPLATE), strict=True)
        differing = dict(line.split("=", 1) for single, line in pairs if line != single)
        folders = [f"{kind}Directory" for kind in ("Working", "State", "Runtime", "Logs")]
        self.assertCountEqual(differing, ["Description", "ExecStart", *folders])
        for value in differing.values():
            self.assertIn("%i", value)
        self.assertIn(f"ExecStart={differing['ExecStart']}".replace("%i", "redis"), settings_of(SINGLE))
        self.assertEqual(differing["WorkingDirectory"], f"/var/lib/{differing['StateDirectory']}")

    def test_the_group_can_read_data_and_logs(self) -> None:
        for setting in ("UMask=0027", "StateDirectoryMode=0750", "LogsDirectoryMode=0750"):
            self.assertIn(setting, settings_of(SINGLE))

    def test_the_filter_allows_what_a_server_calls(self) -> None:
        temporary = tempfile.TemporaryDirectory(prefix="balas-unit-")
        self.addCleanup(temporary.cleanup)
        folder = Path(temporary.name)
        (folder / "users.acl").touch()
        (folder / "redis.conf").write_text(
            f"port 0\nunixsocket socket\nunixsocketgroup {grp.getgrgid(os.getgid()).gr_name}\nunixsocketperm 770\n"
            "appendonly yes\naclfile users.acl\nlogfile log\npidfile pid\nio-threads 2\n"
        )
        command = ["strace", "-f", "-qq", "-o", "calls", BALAS, "server", "./redis.conf"]
        server = Process(command, folder, folder / "output")
        self.addCleanup(server.kill)

        def cli(*words: str) -> str:
            return run(BALAS, "cli", "-s", str(folder / "socket"), *words)

        wait_until("the server answers", lambda: cli("set", "k", "v") == "OK")
        for words in ["save", "config rewrite", "acl save", "config set maxclients 100", "memory purge", "flushall"]:
            self.assertEqual(cli(*words.split()), "OK", words)
        cli("bgrewriteaof")
        wait_until("the AOF is rewritten", lambda: "aof_rewrite_in_progress:0" in cli("info"))
        cli("shutdown")
        self.assertEqual(server.wait(PATIENCE_SECONDS), 0)

        calls = set(re.findall(r"^\d+ +(\w+)\(", (folder / "calls").read_text(), re.MULTILINE))
        self.assertTrue(calls & {"chown", "fchownat"}, calls)
        for unit in (SINGLE, TEMPLATE):
            self.assertEqual(calls - allowed_calls(unit), set(), unit.name)
