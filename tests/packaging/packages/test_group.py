"""The fixture `balas_group`."""

import pytest
from balas import Group
from test_nodes import KEY, call


@pytest.mark.balas_group(settings={"group-name": "jobs", "group-timeout": 2000})
@pytest.mark.parametrize(("fault", "repair"), [("kill", "restart"), ("pause", "resume"), ("isolate", "heal")])
def test_a_fault_of_a_voter_affects_its_member(balas_group: Group, fault: str, repair: str) -> None:
    old = balas_group.master()
    call(old, "SET", KEY, fault)
    getattr(balas_group.sentinels[balas_group.nodes.index(old)], fault)()
    balas_group.wait_ready()
    new = balas_group.master()
    assert new != old
    assert call(new, "GET", KEY) == fault
    getattr(old, repair)()
    assert old in balas_group.replicas()
