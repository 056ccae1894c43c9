"""The operations of `balas change`. `checks.py` looks for their results after each later step."""

from hashlib import sha256
from random import Random

from harness.waiting import require
from life.cluster import Cluster, eventually
from life.scenario import Feature
from life.settings import FOLDER, GUEST, NODE
from life.terminal import Terminal

SECONDS = 0.5


def _run(cluster: Cluster, terminal: Terminal, line: str) -> str:
    # A node must not save the policy that it has while it is watched.
    cluster.evictions.unwatch_all()
    return terminal.run(f"change {line} {{any}}", seconds=SECONDS)


def _set_guest(cluster: Cluster, terminal: Terminal, number: int) -> None:
    _run(cluster, terminal, f"set-user {GUEST} 'on >first ~guest{number}:* +@read'")
    cluster.changed["ACL", "GETUSER", GUEST] = [f"~guest{number}:*"]


def change(cluster: Cluster, terminal: Terminal, rng: Random) -> None:
    number = rng.randrange(5001, 9000)
    _run(cluster, terminal, f"set busy-reply-threshold {number}")
    cluster.changed["CONFIG", "GET", "busy-reply-threshold"] = [str(number)]
    if cluster.changed.pop(("ACL", "GETUSER", GUEST), None):
        _run(cluster, terminal, f"delete-user {GUEST}")
    else:
        _set_guest(cluster, terminal, number)
    if cluster.settings.has(Feature.FUNCTIONS):
        # A restore brings an earlier version back, so only this step looks for it.
        code = f"#!lua name=changed\nredis.register_function('version', function() return {number} end)"
        (FOLDER / "changed.lua").write_text(code)
        _run(cluster, terminal, "load-library changed.lua")

        def all_have_it() -> None:
            for host in cluster.members:
                require(code in cluster.ask(host, "FUNCTION", "LIST", "WITHCODE"), f"{host} lacks the new library")

        eventually(all_have_it)


def rotate(cluster: Cluster, terminal: Terminal, rng: Random) -> None:
    """Replaces the password of the links between the nodes, if they have one."""
    user, password = NODE if cluster.settings.has(Feature.USERS) else GUEST, f"secret-{rng.random()}"
    if user == GUEST:
        _set_guest(cluster, terminal, 0)
    (FOLDER / "password").write_text(password)
    for step in ("add-password", "keep-password"):
        output = _run(cluster, terminal, f"{step} {user} --password-file password")
        require(password not in output, f"{step} shows the password")
    cluster.changed["ACL", "GETUSER", user] = ["passwords", sha256(password.encode()).hexdigest(), "commands"]
    if user == NODE:
        cluster.changed["CONFIG", "GET", "masterauth"] = [password]
