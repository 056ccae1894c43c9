"""The traffic of tests/compare/replay: Celery, RQ, rate limiters, or a session cache. Each checks its own results.

Usage: recorded_work.py celery|rq|[cluster-]sessions|[cluster-]limiters COUNT     REDIS_URL names the server.
"""

import multiprocessing
import os
import random
import sys
import time
import uuid

import redis

from common import TIMEOUT_S, run_in_threads

URL = os.environ["REDIS_URL"]

FIXED_WINDOW = """
redis.call('SET', KEYS[1], 0, 'PX', ARGV[2], 'NX')
local used = redis.call('INCRBY', KEYS[1], 1)
return {used <= tonumber(ARGV[1]) and 1 or 0, used, redis.call('PTTL', KEYS[1])}
"""
TOKEN_BUCKET = """
local time = redis.call('TIME')
local now, limit, window = time[1] * 1000 + time[2] / 1000, tonumber(ARGV[1]), tonumber(ARGV[2])
local bucket = redis.call('HMGET', KEYS[1], 'tokens', 'filled')
local tokens = math.min(limit, (bucket[1] or limit) + (now - (bucket[2] or now)) * limit / window)
local taken = tokens >= 1 and 1 or 0
redis.call('HSET', KEYS[1], 'tokens', tokens - taken, 'filled', now)
redis.call('PEXPIREAT', KEYS[1], math.ceil(now + window))
return {taken, tostring(tokens)}
"""
SLIDING_LOG = """
redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, ARGV[3] - ARGV[2])
if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[1]) then return {0, redis.call('TTL', KEYS[1])} end
redis.call('ZADD', KEYS[1], ARGV[3], ARGV[3])
redis.call('PEXPIRE', KEYS[1], ARGV[2])
return {1, 0}
"""
LIMIT, WINDOW_MS = 5, 3_600_000


def square(number):
    if number % 10 == 9:
        raise ValueError(number)
    return number * number


def add(x, y):
    return x + y


def total(numbers):
    return sum(numbers)


def run_celery(count):
    import celery

    app = celery.Celery(broker=f"{URL}/1", backend=f"{URL}/2")
    app.conf.update(task_acks_late=True, task_track_started=True, result_expires=600)
    adding, summing = app.task(name="add")(add), app.task(name="total")(total)
    options = ["worker", "--pool", "solo", "--without-mingle"]
    worker = multiprocessing.get_context("fork").Process(target=app.worker_main, args=(options,))
    worker.start()
    try:
        assert celery.chord(adding.s(n, 0) for n in range(count))(summing.s()).get(TIMEOUT_S) == sum(range(count))
        assert celery.chain(adding.s(1, 2), adding.s(3))().get(TIMEOUT_S) == 6
        for number in range(count):
            assert adding.delay(number, 1).get(TIMEOUT_S) == number + 1
    finally:
        worker.kill()


def run_rq(count):
    import rq

    connection = redis.from_url(f"{URL}/3")
    queue, jobs = rq.Queue(connection=connection), []
    for number in range(count):
        earlier = jobs[-1] if number % 10 == 1 else None
        jobs.append(queue.enqueue("recorded_work.square", number, depends_on=earlier, retry=rq.Retry(1)))
    rq.SimpleWorker([queue], connection=connection).work(burst=True, logging_level="CRITICAL")
    assert [job.return_value() for job in jobs] == [None if n % 10 == 9 else n * n for n in range(count)]


def serve_requests(cache, seed, count):
    """Some TTLs are so short that keys expire during a replay, too."""
    chance = random.Random(seed)
    for request in range(count):
        user = f"{{user:{chance.randrange(40)}}}"
        if cache.getex(f"{user}:session", ex=1800) is None:
            cache.set(f"{user}:session", chance.randbytes(200), exat=int(time.time()) + 1800)
            cache.hset(f"{user}:profile", mapping={"name": user, "visits": 0})
        if cache.incr(f"{user}:rate") == 1:
            cache.pexpire(f"{user}:rate", chance.choice([20, 1000, 60_000]))
        if cache.get(f"page:{request % 50}") is None:
            cache.set(f"page:{request % 50}", "text " * 100, px=chance.choice([10, 100, 60_000]))
        with cache.pipeline() as pipeline:
            pipeline.hincrby(f"{user}:profile", "visits").expire(f"{user}:profile", 1800).hgetall(f"{user}:profile")
            pipeline.sadd(f"{user}:pages", request % 50).ttl(f"{user}:session").execute()
        if chance.random() < 0.1:
            with cache.lock(f"{user}:lock", timeout=TIMEOUT_S, sleep=0.002):
                cache.smembers(f"{user}:pages")
                cache.delete(f"{user}:session", f"{user}:profile", f"{user}:pages")


def run_sessions(count, client=redis.Redis):
    run_in_threads(2, lambda seed: serve_requests(client.from_url(URL, protocol=2 + seed), seed, count * 5))


def run_limiters(count, client=redis.Redis):
    """Like most libraries, these send their code only after NOSCRIPT."""
    server = client.from_url(URL)
    for kind, code in enumerate([FIXED_WINDOW, TOKEN_BUCKET, SLIDING_LOG]):
        limiter = server.register_script(code)
        for _ in range(count // 10 + 1):
            key = f"limit:{kind}:{uuid.uuid4()}"
            allowed = [limiter([key], [LIMIT, WINDOW_MS, time.time() * 1000])[0] for _ in range(4 * LIMIT)]
            assert sum(allowed) == LIMIT


if __name__ == "__main__":
    kinds = {"celery": run_celery, "rq": run_rq, "sessions": run_sessions, "limiters": run_limiters}
    kinds["cluster-limiters"] = lambda count: run_limiters(count, redis.RedisCluster)
    kinds["cluster-sessions"] = lambda count: run_sessions(count, redis.RedisCluster)
    kinds[sys.argv[1]](int(sys.argv[2]))
