"""redis-py increments counters in all parts of a cluster until the key `stop` exists. It must see no error.

Usage: redis_py_resizing.py PORT …
"""

import sys

from redis.cluster import RedisCluster

client = RedisCluster(host="127.0.0.1", port=int(sys.argv[1]))
rounds = 0
while not client.exists("stop"):
    rounds += 1
    for n in range(50):
        assert client.incr(f"python:{n}") == rounds
        assert client.mget(f"{{python:{n}}}:absent", f"python:{n}") == [None, b"%d" % rounds]
    client.set("rounds:python", rounds)
