"""The README, the quick start, and the defaults in the tables of docs/reference/configuration.md."""

import re
import sys
from dataclasses import replace

from harness import ROOT
from manual import blocks_of, section
from support import Protection, Recipe


class Readme(Recipe):
    protections = (Protection.NONE,)
    further_protections = ()

    def test_the_first_command(self) -> None:
        [start] = section("README.md", "Balas")
        start = replace(start, text=start.text.replace("cargo run --release --", "balas"))
        self.follow(start, *section("docs/start/quick-start.md", "Back it up and stop it"))

    def test_the_quick_start_and_a_client(self) -> None:
        start, tour, stop = blocks_of("docs/start/quick-start.md")
        self.follow(start, tour)
        self.assertIn("MOVED 10778 127.0.0.1:7004", self.shell("balas cli -p 7000 get user:1")[1])

        [example] = section("docs/start/clients.md", "An example", "python")
        self.assertEqual(self.must(sys.executable, typed=example.text), "['ada', '1']")
        self.record(example)

        self.follow(stop)
        self.assertIn("Connection refused", self.shell("balas cli -p 7000 ping")[1])

    def test_the_defaults_of_directives(self) -> None:
        page = (ROOT / "docs/reference/configuration.md").read_text()
        rows = re.findall(r"^\| (`[^|]*`) \| `([^`]*)` \|", page.split("## Redis or Valkey")[0], re.MULTILINE)
        defaults = {name: default for names, default in rows for name in re.findall("`([^`]*)`", names)}
        self.assertGreater(len(defaults), 20)
        node = self.server()
        for name, default in defaults.items():
            expected = str(int(default[:-2]) << 20) if default.endswith("mb") else default
            self.assertEqual(self.must(f"balas cli config get {name}", node).split(), [name, expected])
