"""The Sentinels of tests/compare/failovers, from the variables PORTS, MASTER_NAME, PASSWORD and PROTOCOL."""

import os
from typing import Any

from redis.sentinel import Sentinel

MASTER_NAME = os.environ.get("MASTER_NAME", "")
NODES = [("127.0.0.1", int(port)) for port in os.environ.get("PORTS", "").split(",") if port]
PASSWORD = os.environ.get("PASSWORD") or None
# For the connections to both Sentinels and servers.
OPTIONS: dict[str, Any] = {"password": PASSWORD}
if protocol := os.environ.get("PROTOCOL"):
    OPTIONS["protocol"] = int(protocol)


def connect_to_master() -> Any:
    return Sentinel(NODES, sentinel_kwargs=OPTIONS, **OPTIONS).master_for(MASTER_NAME)
