"""The README and the quick start."""

import sys

from manual import blocks_of, section
from support import Protection, Recipe


class Readme(Recipe):
    protections = (Protection.NONE,)
    further_protections = ()

    def test_the_first_screen(self) -> None:
        # After `cargo run`, the binary is not on the PATH.
        (self.home / "target/release").mkdir(parents=True)
        (self.programs / "balas").rename(self.home / "target/release/balas")
        start, *usage = section("README.md", "Balas")
        self.follow(start.replaced("cargo run --release --", "target/release/balas"), *usage)

    def test_the_quick_start_and_a_client(self) -> None:
        start, tour, stop = blocks_of("docs/start/quick-start.md")
        self.follow(start, tour)
        self.assertIn("MOVED 10778 127.0.0.1:7004", self.shell("balas cli -p 7000 get user:1")[1])

        [example] = section("docs/start/clients.md", "Python", "python")
        self.assertEqual(self.must(sys.executable, typed=example.text), "['ada', '1']")
        self.record(example)

        self.follow(stop)
        self.assertIn("Connection refused", self.shell("balas cli -p 7000 ping")[1])
