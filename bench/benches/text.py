"""Compares text search with tantivy, each inside its process. docs/internals/measuring.md describes the figures."""

import argparse
import base64
import collections
import gzip
import pathlib
import random
import re
import subprocess
import tempfile
import time

import tantivy

STOP_WORDS = """a an and are as at be but by for if in into is it no not of on or such that the their then there these
they this to was will with"""
# The syntax of Balas, and that of tantivy.
KINDS = {
    "word": ("{0}", "{0}"),
    "AND": ("{0} {1}", "+{0} +{1}"),
    "OR": ("{0}|{1}|{2}", "{0} {1} {2}"),
    "phrase": ('"{0} {1}"', '"{0} {1}"'),
}
QUERIES_PER_ROUND = 50
UPDATES_PER_ROUND = 100
SMALL_INDEXES = 1000

Text = tuple[str, str]


def read_texts(dictionary: str) -> list[Text]:
    """Returns the headword and the text of each entry of a dictd database."""
    data, entries = gzip.decompress(pathlib.Path(f"{dictionary}.dict.dz").read_bytes()), {}
    for line in pathlib.Path(f"{dictionary}.index").read_text("latin-1").splitlines():
        title, *numbers = line.split("\t")
        start, length = (int.from_bytes(base64.b64decode(number.rjust(8, "A")), "big") for number in numbers)
        body = data[start : start + length].decode("ascii", "ignore").replace("[1913 Webster]", "")
        entries[start] = (title, " ".join(body.replace("\\", " ").split()))
    return list(entries.values())


class Balas:
    def __init__(self, program: str, stems: bool) -> None:
        kind = "TEXT" if stems else "TEXT NOSTEM"
        command = [program, *f"texts SCHEMA title {kind} body {kind}".split()]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.options = "DIALECT\t2" if stems else "DIALECT\t2\tVERBATIM"
        self.bytes = 0

    def run(self, lines: list[str]) -> tuple[float, int]:
        """Returns the CPU seconds, and the number of matches."""
        assert self.process.stdin
        assert self.process.stdout
        print(*lines, "figures", sep="\n", file=self.process.stdin, flush=True)
        seconds, matches, heap = self.process.stdout.readline().split()
        self.bytes = int(heap)
        return float(seconds), int(matches)

    def put(self, texts: dict[int, Text]) -> float:
        return self.run([f"put\tdoc:{key}\ttitle\t{title}\tbody\t{body}" for key, (title, body) in texts.items()])[0]

    def search(self, queries: list[str]) -> tuple[float, int]:
        return self.run([f"search\t{query}\t{self.options}" for query in queries])


class Tantivy:
    def __init__(self, folder: str | None, stems: bool, heap_bytes: int) -> None:
        schema = tantivy.SchemaBuilder()
        schema.add_text_field("key", stored=True, tokenizer_name="raw", index_option="basic")
        for name in ("title", "body"):
            schema.add_text_field(name, tokenizer_name="words")
        words = tantivy.TextAnalyzerBuilder(tantivy.Tokenizer.simple()).filter(tantivy.Filter.lowercase())
        words = words.filter(tantivy.Filter.custom_stopword(STOP_WORDS.split()))
        words = words.filter(tantivy.Filter.stemmer("english")) if stems else words
        self.index = tantivy.Index(schema.build(), folder)
        self.index.config_reader("manual")
        self.index.register_tokenizer("words", words.build())
        self.writer = self.index.writer(heap_bytes, 1)

    def put(self, texts: dict[int, Text], replaces: bool) -> float:
        """Returns the CPU seconds of all threads until searches find the texts."""
        documents = [tantivy.Document(key=f"doc:{key}", title=title, body=body) for key, (title, body) in texts.items()]
        start = time.process_time()
        for key, document in zip(texts, documents, strict=True):
            if replaces:
                self.writer.delete_documents_by_term("key", f"doc:{key}")
            self.writer.add_document(document)
        self.writer.commit()
        self.index.reload()
        return time.process_time() - start

    def search(self, queries: list[str], counts: bool) -> tuple[float, int]:
        """Leaves out the time of empty queries, which includes that of Python."""
        parsed = [self.index.parse_query(query, ["title", "body"]) for query in queries]
        searcher, seconds = self.index.searcher(), []
        for some in ([tantivy.Query.empty_query()] * len(parsed), parsed):
            start = time.thread_time()
            results = [searcher.search(query, 10, count=counts) for query in some]
            seconds.append(time.thread_time() - start)
        return seconds[1] - seconds[0], sum(result.count or 0 for result in results)


def some_words(texts: list[Text]) -> list[str]:
    """Returns three words that follow each other. So a word is asked for as often as it is written."""
    while True:
        words = re.findall("[a-z0-9]+", random.choice(texts)[1].lower())
        words = words[random.randrange(len(words) + 1) :][:3]
        if sum(len(word) > 2 and word not in STOP_WORDS.split() for word in words) == 3:
            return words


def show(name: str, own: float, other: float, rest: str = "") -> None:
    print(f"{name:32}{own:10.1f}{other:10.1f}{own / other:8.2f}  {rest}")


def compare_queries(own: Balas, other: Tantivy, texts: list[Text], rounds: int) -> None:
    results = collections.defaultdict(list)
    for _ in range(rounds):
        updates = {random.randrange(len(texts)): random.choice(texts) for _ in range(UPDATES_PER_ROUND)}
        own.put(updates)
        other.put(updates, replaces=True)
        for kind, forms in KINDS.items():
            words = [some_words(texts) for _ in range(QUERIES_PER_ROUND)]
            ours, theirs = ([form.format(*three) for three in words] for form in forms)
            results[kind].append(own.search(ours) + other.search(theirs, True) + other.search(theirs, False))
    for kind, rows in results.items():
        mean = [sum(column) / rounds / QUERIES_PER_ROUND for column in zip(*rows, strict=True)]
        rest = f"tantivy without the total: {mean[4] * 1e6:.1f}; matches: {mean[1]:.0f} and {mean[3]:.0f}"
        show(f"{kind}, µs", mean[0] * 1e6, mean[2] * 1e6, rest)


def status(name: str) -> int:
    return int(pathlib.Path("/proc/self/status").read_text().split(f"{name}:")[1].split()[0])


def compare_small_indexes(own: Balas, texts: list[Text], stems: bool) -> None:
    before, others = (status("VmRSS"), status("Threads")), []
    for _ in range(SMALL_INDEXES):
        ten = dict(enumerate(random.sample(texts, 10)))
        own.put(ten)
        own.run(["next"])
        others.append(Tantivy(None, stems, 15_000_000))
        others[-1].put(ten, replaces=False)
    kilobytes, threads = status("VmRSS") - before[0], status("Threads") - before[1]
    show(f"{SMALL_INDEXES} indexes of ten texts, MB", own.bytes / 1e6, kilobytes * 1024 / 1e6, f"{threads} threads")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the benchmark `text` of balas-bench")
    parser.add_argument("--dictionary", default="/usr/share/dictd/gcide")
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--copies", type=int, default=1, help="index each text so many times")
    parser.add_argument("--stems", action=argparse.BooleanOptionalAction, default=True)
    parser.add_argument("--small-indexes", action="store_true", help="measure many small indexes instead")
    options = parser.parse_args()
    random.seed(1)
    texts, own = read_texts(options.dictionary) * options.copies, Balas(options.program, options.stems)
    print(f"{f'{len(texts)} texts':32}{'Balas':>10}{'tantivy':>10}{'ratio':>8}")
    if options.small_indexes:
        compare_small_indexes(own, texts, options.stems)
        return
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        other, numbered = Tantivy(folder, options.stems, 500_000_000), dict(enumerate(texts))
        show("indexing, s", own.put(numbered), other.put(numbered, replaces=False))
        compare_queries(own, other, texts, options.rounds)
        writes = [{key: random.choice(texts)} for key in range(UPDATES_PER_ROUND)]
        seconds = sum(map(own.put, writes)), sum(other.put(write, replaces=True) for write in writes)
        show("a write until it is found, µs", seconds[0] / len(writes) * 1e6, seconds[1] / len(writes) * 1e6)
        other.writer.wait_merging_threads()
        show("memory, MB", own.bytes / 1e6, sum(file.stat().st_size for file in pathlib.Path(folder).iterdir()) / 1e6)


if __name__ == "__main__":
    main()
