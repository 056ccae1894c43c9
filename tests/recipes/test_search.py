"""The examples of queries and aggregations."""

from manual import section
from support import Protection, Recipe


class Search(Recipe):
    protections = (Protection.NONE,)
    further_protections = ()

    def test_the_last_command_of_each_example_gets_its_reply(self) -> None:
        node = self.server()
        pages = {"docs/queries.md": "Search queries", "docs/aggregations.md": "Aggregations and hybrid search"}
        for page, heading in pages.items():
            [example] = section(page, heading)
            lines = example.text.splitlines()
            commands = [line[2:] for line in lines if line.startswith("> ")]
            replies = [self.must("balas cli --no-raw", node, typed=command + "\n") for command in commands]
            expected = lines[len(commands) :]
            self.assertEqual(replies[-1].splitlines()[: len(expected)], expected)
            self.record(example)
