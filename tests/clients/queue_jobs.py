"""The job of the Celery and RQ workers in tests/compare/queues, and a producer. All have the default settings.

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

REDIS_URL = os.environ["REDIS_URL"]
# RQ forks for each job, so its worker can be slower than the producer.
BACKLOG = 3
app = celery.Celery(broker=REDIS_URL)


def record(file, number):
    with open(file, "a") as lines:
        lines.write(f"{number}\n")


task = app.task(name="record")(record)


def produce(kind):
    """Adds jobs while the file `on` exists, and records those that were acknowledged. Numbers grow across restarts."""
    queue = rq.Queue(connection=redis.from_url(REDIS_URL))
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
            print(number, repr(error))


if __name__ == "__main__":
    produce(sys.argv[1])
