"""The job of the Celery and RQ workers in tests/compare/queues and failovers, and a producer.

All have the default settings.

Usage: queue_jobs.py celery|rq
"""

import itertools
import os
import sys
import time

import celery
import kombu.exceptions
import redis
import rq

from sentinels import MASTER_NAME, NODES, OPTIONS, PASSWORD, connect_to_master

# RQ's worker reads these two, and prefers the URL.
REDIS_URL = os.environ.get("REDIS_URL")
SENTINEL = {"INSTANCES": NODES, "MASTER_NAME": MASTER_NAME, "CONNECTION_KWARGS": OPTIONS, "SENTINEL_KWARGS": OPTIONS}
# RQ forks for each job, so its worker can be slower than the producer.
BACKLOG = 3
if REDIS_URL:
    app = celery.Celery(broker=REDIS_URL)
else:
    login = f":{PASSWORD}@" if PASSWORD else ""
    app = celery.Celery(broker=";".join(f"sentinel://{login}{host}:{port}" for host, port in NODES))
    app.conf.broker_transport_options = {"master_name": MASTER_NAME, "sentinel_kwargs": OPTIONS}


def append(file: str, line: str) -> None:
    with open(file, "a") as lines:
        lines.write(f"{line}\n")


def record(file: str, number: int) -> None:
    append(file, f"{number} {time.time()}")


task = app.task(name="record")(record)


def produce(kind: str) -> None:
    """Adds jobs while the file `on` exists, and records those that were acknowledged. Numbers grow across restarts."""
    queue = rq.Queue(connection=redis.from_url(REDIS_URL) if REDIS_URL else connect_to_master())
    for number in itertools.count(time.time_ns() // 1_000_000):
        time.sleep(0.05)
        if not os.path.exists("on"):
            continue
        try:
            if kind == "celery":
                task.delay("done", number)
            elif len(queue) < BACKLOG:
                queue.enqueue("queue_jobs.record", "done", number)
            else:
                continue
            record("added", number)
        except (redis.RedisError, kombu.exceptions.OperationalError) as error:
            append("errors", f"producer: {error!r}")


if __name__ == "__main__":
    produce(sys.argv[1])
