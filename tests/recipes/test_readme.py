"""The README and the quick start."""

import sys
from dataclasses import replace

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
