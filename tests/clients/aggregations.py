"""Compares random aggregations with SQLite. The arguments are the port of a single node, and those of three shards."""

import math
import os
import random
import sqlite3
import statistics
import sys

import redis
from common import wait_until

SEED = int(os.environ.get("SEED", 1))
ROUNDS = 120
SCHEMA = "SCHEMA color TAG SORTABLE shop TAG name TEXT SORTABLE a NUMERIC SORTABLE b NUMERIC rare NUMERIC"
QUERIES = {
    "*": "1",
    "@a:[0 +inf]": "a >= 0",
    "@color:{red|blue} @b:[-inf (9]": "color IN ('red', 'blue') AND b < 9",
    "-@shop:{North}": "shop IS NOT 'North'",
    "@name:nothing": "0",
}
# Rows can lack these, so expressions test them first.
SPARSE = ["shop", "rare"]
rng = random.Random(SEED)


class Pipeline:
    """The same steps as arguments and as SQL. Numbers are multiples of a power of two, so sums are exact."""

    def __init__(self):
        query, condition = rng.choice(list(QUERIES.items()))
        self.texts, self.numbers, self.others = ["color", "name", "id"], ["a", "b"], list(SPARSE)
        self.args = [query, "LOAD", 9, "@__key", "AS", "id", "color", "name", "a", "b", *SPARSE]
        self.sql = f"SELECT * FROM docs WHERE {condition}"
        self.unique, self.is_sorted = ["id"], False
        steps = rng.choices([self.apply, self.filter, self.group, self.sort], k=rng.randrange(5))
        # Without LOAD, the values of sortable fields come from the index.
        if self.group in steps and rng.random() < 0.5:
            self.args[2:] = [3, "@__key", "AS", "id"]
        for step in steps:
            self.is_sorted = False
            step()

    def number(self, depth=2):
        if depth == 0 or rng.random() < 0.2:
            name, constant = rng.choice(self.numbers), str(rng.randint(-3, 9))
            return rng.choice([(f"@{name}", name), (f"@{name}", name), (constant, f"{constant}.0")])
        (a, sql_a), (b, sql_b), (test, sql_test) = self.number(depth - 1), self.number(0), self.condition(depth - 1)
        form = rng.choice(["{} + {}", "{} - {} * 2", "abs({} - {})", "({} + {}) / 4.0", None])
        if form is None:
            return f"case({test}, {a}, {b})", f"CASE WHEN {sql_test} THEN {sql_a} ELSE {sql_b} END"
        return form.format(a, b), form.format(sql_a, sql_b)

    def condition(self, depth=2):
        operator = rng.choice(["<", "<=", "==", "!=", ">=", ">"])
        (a, sql_a), (b, sql_b) = self.number(depth), self.number(0)
        choices = [(f"{a} {operator} {b}", f"{sql_a} {operator} {sql_b}")]
        choices += [(f"upper(@{t}) {operator} 'GREEN'", f"upper({t}) {operator} 'GREEN'") for t in self.texts[:1]]
        choices += [(f"exists(@{name})", f"{name} IS NOT NULL") for name in SPARSE if name in self.others]
        a, sql_a = rng.choice(choices)
        if depth == 0:
            return a, sql_a
        b, sql_b = self.condition(depth - 1)
        word, sql_word = rng.choice([("&&", "AND"), ("||", "OR"), ("|| !", "OR NOT")])
        return f"{a} {word} {b}", f"{sql_a} {sql_word} {sql_b}"

    def apply(self):
        (expression, sql), name = self.number(), f"p{len(self.args)}"
        self.args += ["APPLY", expression, "AS", name]
        self.sql = f"SELECT *, {sql} AS {name} FROM ({self.sql})"
        self.numbers.append(name)

    def filter(self):
        expression, sql = self.condition()
        self.args += ["FILTER", expression]
        self.sql = f"SELECT * FROM ({self.sql}) WHERE {sql}"

    def group(self):
        names = self.texts + self.numbers + [name for name in SPARSE if name in self.others]
        keys = rng.sample(names, min(len(names), rng.randrange(3)))
        n, by, any_name = rng.choice(self.numbers), rng.choice(self.numbers), rng.choice(names)
        exact = {
            "COUNT 0": "count(*)",
            f"SUM 1 @{n}": f"total({n})",
            f"MIN 1 @{n}": f"min({n})",
            f"MAX 1 @{n}": f"max({n})",
            f"COUNT_DISTINCT 1 @{any_name}": f"count(DISTINCT {any_name})",
            f"QUANTILE 2 @{n} 0.5": f"median_low({n})",
            f"FIRST_VALUE 4 @{by} BY @{by} DESC": f"max({by})",
        }
        final = {f"AVG 1 @{n}": f"avg({n})", f"STDDEV 1 @{n}": f"stdev({n})", f"TOLIST 1 @{n}": f"total(DISTINCT {n})"}
        self.args += ["GROUPBY", len(keys), *(f"@{key}" for key in keys)]
        for kind in self.texts, self.numbers, self.others:
            kind[:] = [name for name in kind if name in keys]
        columns = list(keys)
        for reducers, kind in (exact, self.numbers), (exact, self.numbers), (final, self.others):
            (reducer, sql), name = rng.choice(list(reducers.items())), f"p{len(self.args)}"
            self.args += ["REDUCE", *reducer.split(), "AS", name]
            columns.append(f"{sql} AS {name}")
            kind.append(name)
        self.sql = f"SELECT {', '.join(columns)} FROM ({self.sql}) GROUP BY {', '.join(keys) or 'NULL'}"
        self.unique = keys

    def sort(self):
        keys = [(name, rng.choice(["ASC", "DESC"])) for name in [rng.choice(self.texts + self.numbers), *self.unique]]
        offset, count = rng.choice([0, 0, 1, 7]), rng.choice([1, 5, 40, 1000])
        self.args += ["SORTBY", 2 * len(keys), *(word for name, way in keys for word in (f"@{name}", way))]
        self.args += ["LIMIT", offset, count] if offset else ["MAX", count]
        self.sql = f"SELECT * FROM ({self.sql}) ORDER BY {', '.join(map(' '.join, keys))} LIMIT {count} OFFSET {offset}"
        self.is_sorted = True


def open_database():
    def reducer(function):
        return type("Reducer", (list,), {"step": list.append, "finalize": function})

    database = sqlite3.connect(":memory:")
    database.row_factory = sqlite3.Row
    database.create_aggregate("median_low", 1, reducer(statistics.median_low))
    database.create_aggregate("stdev", 1, reducer(lambda all: statistics.stdev(all) if len(all) > 1 else 0))
    database.execute("CREATE TABLE docs (id PRIMARY KEY, color, shop, name, a, b, rare)")
    return database


def write_one(database, pipelines):
    key = f"doc:{rng.randrange(200)}"
    fields = {
        "color": rng.choice(["red", "green", "blue"]),
        "shop": rng.choice(["North", "South", None]),
        "name": f"word{rng.randrange(20)}",
        "a": rng.randint(-5, 10),
        "b": rng.randint(-20, 60) / 4,
        "rare": rng.choice([1, 2, None]),
    }
    database.execute("REPLACE INTO docs VALUES (?, ?, ?, ?, ?, ?, ?)", [key, *fields.values()])
    for pipeline in pipelines:
        pipeline.delete(key)
        pipeline.hset(key, mapping={name: value for name, value in fields.items() if value is not None})


def write(database, clients, count):
    pipelines = [client.pipeline(transaction=False) for client in clients]
    for _ in range(count):
        write_one(database, pipelines)
    for pipeline in pipelines:
        pipeline.execute()


def aggregate(node, args):
    """Returns all rows, sometimes through a cursor. A list is replaced by its sum."""

    def value(text):
        if isinstance(text, list):
            return sum(map(float, text))
        return text if text is None or text[0].isalpha() else float(text)

    if rng.random() < 0.7:
        rows = node.execute_command("FT.AGGREGATE", "idx", *args)[1:]
    else:
        (_, *rows), cursor = node.execute_command("FT.AGGREGATE", "idx", *args, "WITHCURSOR", "COUNT", 50)
        while cursor:
            page, cursor = node.execute_command("FT.CURSOR", "READ", "idx", cursor)
            rows += page[1:]
    return [dict(zip(row[::2], map(value, row[1::2]), strict=True)) for row in rows]


def compare(pipeline, rows, expected):
    if not pipeline.is_sorted:
        for table in rows, expected:
            table.sort(key=lambda row: [(row.get(name) is None, row.get(name)) for name in pipeline.unique])
    context = f"seed {SEED}: {pipeline.args}\n{pipeline.sql}"
    assert len(rows) == len(expected), f"{len(rows)} rows instead of {len(expected)}, {context}"
    for row, wanted in zip(rows, expected, strict=True):
        for name in row | wanted:
            a, b = row.get(name), wanted[name]
            assert a == b or (isinstance(a, float) and math.isclose(a, b, abs_tol=1e-9)), f"{row} {wanted}, {context}"


def main(ports):
    options = {"host": "127.0.0.1", "protocol": 2, "decode_responses": True, "socket_timeout": None}
    single, *shards = (redis.Redis(port=port, **options) for port in ports)
    database, clients = open_database(), [single, redis.RedisCluster(port=ports[1], **options)]
    for node in single, shards[0]:
        node.execute_command("FT.CREATE", "idx", *SCHEMA.split())
    wait_until("all shards have the index", lambda: all(shard.execute_command("FT._LIST") for shard in shards))
    for number in range(ROUNDS):
        if number % 20 == 0:
            write(database, clients, 60)
        pipeline = Pipeline()
        expected = [dict(row) for row in database.execute(pipeline.sql)]
        for node in single, rng.choice(shards):
            compare(pipeline, aggregate(node, pipeline.args), expected)


main([int(port) for port in sys.argv[1:]])
