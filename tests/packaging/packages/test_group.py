"""The fixture `balas_group`."""

import pytest
from balas import Group
from redis import Sentinel


@pytest.mark.balas_group(password="secret", settings={"group-name": "jobs", "group-timeout": 2000})
@pytest.mark.parametrize(("fault", "repair"), [("kill", "restart"), ("pause", "resume"), ("isolate", "heal")])
def test_a_client_follows_each_fault(balas_group: Group, fault: str, repair: str) -> None:
    login = {"password": "secret", "socket_timeout": 1}
    sentinel = Sentinel([(node.host, node.port) for node in balas_group.sentinels], sentinel_kwargs=login, **login)
    old = balas_group.master()
    sentinel.master_for("jobs").set("key", fault)
    getattr(balas_group.sentinels[0], fault)()
    balas_group.wait_ready()
    assert balas_group.master() != old
    assert sentinel.master_for(balas_group.master_name).get("key") == fault.encode()
    getattr(old, repair)()
    assert old in balas_group.replicas()
