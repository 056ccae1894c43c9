"""Reads the fenced blocks of the manual."""

import re
import textwrap
from dataclasses import dataclass, replace

from harness import ROOT

# A command follows `$ `, and continues after a line that ends with a backslash or `&&`.
COMMAND = re.compile(r"^\$ ((?:.*(?:\\|&&)\n)*.*)", re.MULTILINE)


@dataclass(frozen=True)
class Block:
    page: str
    heading: str
    line: int
    language: str
    text: str

    @property
    def place(self) -> str:
        return f"{self.page}:{self.line}"

    @property
    def commands(self) -> list[str]:
        return COMMAND.findall(self.text)

    def replaced(self, old: str, new: str) -> "Block":
        """Returns the block as a reader adapts it, for example to another node."""
        assert old in self.text, f"{self.place} does not contain {old!r}"
        return replace(self, text=self.text.replace(old, new))

    def missing_output(self, output: str) -> list[str]:
        """Returns the shown lines that `output` lacks. Numbers, spacing and quotes may differ. `…` is any text."""

        def normal(text: str) -> str:
            # `balas cli` quotes strings only on a terminal.
            return re.sub(r"\d+", "0", " ".join(text.replace('"', "").split()))

        def is_in_output(line: str) -> bool:
            return re.search(".*".join(map(re.escape, normal(line).split("…"))), normal(output)) is not None

        return [line for line in COMMAND.sub("", self.text).splitlines() if not is_in_output(line)]


def blocks_of(page: str) -> list[Block]:
    text = (ROOT / page).read_text()
    blocks, heading = [], ""
    for found in re.finditer(r"^#+ ([^\n]*)|^ *```(\w+)\n(.*?)^ *```", text, re.MULTILINE | re.DOTALL):
        if found[1]:
            heading = found[1]
        else:
            blocks.append(
                Block(page, heading, text.count("\n", 0, found.start()) + 1, found[2], textwrap.dedent(found[3]))
            )
    return blocks


def section(page: str, heading: str, language: str = "console") -> list[Block]:
    """Returns the blocks between a heading and the next one."""
    blocks = [block for block in blocks_of(page) if (block.heading, block.language) == (heading, language)]
    assert blocks, f"{page} has no {language} block under {heading!r}"
    return blocks


def pages() -> list[str]:
    """The pages for users, except the benchmarks, which are slow, and testing, which the package tests run."""
    left_out = ("docs/internals/", "docs/reference/benchmarks.md", "docs/start/testing.md")
    names = (str(page.relative_to(ROOT)) for page in sorted(ROOT.glob("docs/**/*.md")))
    return ["README.md", *(name for name in names if not name.startswith(left_out))]


def recipes() -> list[Block]:
    """The blocks that a test must run. The package tests run the README's fixture example."""
    fixture = section("README.md", "Features", "python")
    blocks = (block for page in pages() for block in blocks_of(page))
    return [block for block in blocks if block.language in ("console", "python") and block not in fixture]
